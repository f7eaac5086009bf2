"""Operator actions on the outbox, shared by the command line, the dashboard and the API."""
