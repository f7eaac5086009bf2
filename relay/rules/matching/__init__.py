"""Selects the jobs that a destination receives: topic patterns, payload filters and discard rules."""
