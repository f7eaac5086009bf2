"""Settle: writes the outcomes of attempts in batches, and advances the jobs' lanes."""
