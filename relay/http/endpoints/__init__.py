"""Sends to endpoints, directly or through the operator's proxy, and finds out whether that proxy works."""
