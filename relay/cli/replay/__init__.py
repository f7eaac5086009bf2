"""`relay replay` and `relay backfill`."""
