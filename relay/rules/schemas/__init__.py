"""The JSON Schemas of topics: bundling, field lists for the portal, and the OpenAPI export."""
