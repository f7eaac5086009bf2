"""Web support for multi-database mode and sleeping databases: per-database URL paths and the wake request."""
