"""The operator's proxy for endpoints: connects through it, and finds out whether it works."""
