"""Access rules: which addresses the relay may connect to, where it may send a token, and when tokens are renewed."""
