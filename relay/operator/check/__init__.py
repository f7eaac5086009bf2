"""`relay check`: finds everything that would keep a replica from working, before it starts."""
