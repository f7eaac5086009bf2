"""Lanes: the jobs of one destination and entity key, of which only the first may run."""
