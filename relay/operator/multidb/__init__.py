"""Operator actions across multiple databases: checks, the wake request test, and recovery from a missed sync."""
