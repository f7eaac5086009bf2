"""The `databases` settings, and validation of the rows that the `databases.listed` query returns."""
