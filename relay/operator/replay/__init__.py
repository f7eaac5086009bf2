"""Sends past jobs: again by a replay, or to another destination by a backfill."""
