"""Reads the state of the outbox: destinations, replicas, backlog, traffic, vacuum and the audit log."""
