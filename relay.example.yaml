# A small configuration; docs/reference/configuration.md has every key. Check it with: relay --config relay.example.yaml check
# The database comes from the environment: RELAY_DATABASE_DSN=postgresql://relay@localhost/app

defaults:
  retry:
    max_attempts: 12 # about 32 hours

destinations:
  billing:
    url: https://billing.example.com/webhooks
    topics: [order.paid, "invoice.*"]
    secrets:
      - env: BILLING_WEBHOOK_SECRET # whsec_…; while you rotate it, list the old one too

  search:
    url: https://search.example.com/events
    topics: ["*"]
    signed: false # this receiver checks a bearer token instead
    auth:
      bearer: { file: /run/secrets/search-token }
    on_dead: skip # a dead letter does not block the later jobs of its entity
