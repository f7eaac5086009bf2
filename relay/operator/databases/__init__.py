"""For several databases: the checks across them, the check of wake requests, and catching up on a missed sync."""
