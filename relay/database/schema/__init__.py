"""The tools that migrate the schema, and that compare a database with it."""
