"""Dashboard pages and API routes for multi-database mode (the `databases` configuration section)."""
