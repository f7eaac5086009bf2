"""Serves each database of the list: connects to it, lets go of it while it has no work, and comes back."""
