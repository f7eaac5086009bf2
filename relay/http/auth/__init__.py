"""Authenticates outgoing requests as specified by a destination's `auth` setting, and renews expiring credentials."""
