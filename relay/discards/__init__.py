"""Discards the waiting jobs that have expired or are superseded, and looks ahead in a lane for `latest_only`."""
