"""Replay, which resends a destination's delivered jobs, and backfill, which copies past jobs to another destination."""
