"""The section `databases`, and the rules for the rows that its query lists."""
