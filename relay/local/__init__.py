"""Local development tools: a webhook receiver, a temporary PostgreSQL server and child process management."""
