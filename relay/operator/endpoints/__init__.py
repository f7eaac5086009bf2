"""Operations on endpoints (the webhooks that tenants register), shared by the CLI, the API and the portal."""
