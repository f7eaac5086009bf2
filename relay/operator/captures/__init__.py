"""`relay capture` (change data capture): manages and checks captured tables, and sends snapshots of their rows."""
