"""What a running replica reads and writes, as methods that take and return values."""
