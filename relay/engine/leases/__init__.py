"""Leases: a replica renews its own, and the sweep reclaims the jobs of those that have expired."""
