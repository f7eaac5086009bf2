"""Operator actions for multiple databases: checks, the `web.wake_url` test, and catching up on `relay sync`."""
