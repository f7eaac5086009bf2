"""Reads the state of the outbox: destinations, replicas, traffic, backfills and the audit log."""
