"""`relay check`: preflight checks for problems that would prevent a replica from working."""
