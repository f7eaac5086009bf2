"""Serves each database of the list: connects to it, disconnects while it has no work, and reconnects."""
