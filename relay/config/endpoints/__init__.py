"""The section `endpoints`, and its keys for encryption."""
