"""What applications, tenants and operators can do with endpoints."""
