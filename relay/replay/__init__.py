"""Replays and backfills: their statements, the loop that carries out a replay, and the progress of backfills."""
