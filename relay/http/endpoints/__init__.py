"""Sends requests to customer endpoints, directly or through an egress proxy, and monitors the health of that proxy."""
