"""The API and the pages for the endpoints of tenants."""
