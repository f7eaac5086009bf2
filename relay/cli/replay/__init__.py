"""The commands that send past jobs again: `relay replay` and `relay backfill`."""
