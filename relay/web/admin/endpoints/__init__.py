"""The API routes and dashboard pages for tenants' webhook endpoints."""
