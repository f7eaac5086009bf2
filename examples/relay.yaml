# Example configuration. See docs/reference/configuration.md for all settings.
# Validate it with: relay --config examples/relay.yaml check
# Set the database connection in the environment: RELAY_DATABASE_DSN=postgresql://relay@localhost/app

defaults:
  retry:
    max_attempts: 12 # retries for 32 to 40 hours

destinations:
  billing:
    url: https://billing.example.com/webhooks
    topics: [order.paid, "invoice.*"]
    secrets:
      - env: BILLING_WEBHOOK_SECRET # whsec_…; during a rotation, list both the old and the new secret

  search:
    url: https://search.example.com/events
    topics: ["*"]
    signed: false # this receiver checks a bearer token instead
    auth:
      bearer: { file: /run/secrets/search-token }
    on_dead: skip # a dead letter does not block its entity's later jobs
