"""Selects, lists and explains jobs."""
