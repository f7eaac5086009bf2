# Configuration of the relay in docker-compose.yml.
destinations:
  billing:
    url: http://receiver:8000/hooks
    insecure_http: true
    topics: ["order.*"]
    secrets: [{env: BILLING_SECRET}]

# Spans are only created with the variables in monitoring.env.
tracing:
  attempts: child
  keys: true
  statements: false
  url: http://127.0.0.1:16686/trace/{trace_id}

endpoints:
  keys: [{env: ENDPOINT_KEY}]
  topics:
    order.paid: {description: An order was paid., example: {order_id: 42}}
  collect_disabled_s: 604800  # a customer whose endpoint was disabled has a week to enable it, and misses nothing
  # Only because the customers' receiver is a container here. By default, endpoints need https and a public address.
  egress: any
  insecure_http: true
