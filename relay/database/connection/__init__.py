"""Connections to PostgreSQL: the pool, transactions, notifications, and the driver's errors."""
