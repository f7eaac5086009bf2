"""The tools for local development: a receiver, a private PostgreSQL, and the processes around them."""
