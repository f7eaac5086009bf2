"""`relay capture`: lists the captured tables, and lets their owners change them and send their rows."""
