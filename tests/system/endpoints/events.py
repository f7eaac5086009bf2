"""SQL to subscribe an application to the relay's own endpoint events, and to read those events."""

EVENTS = "SELECT topic, payload FROM outbox.job WHERE destination = 'application' ORDER BY id"
# No replica serves this destination, so its events stay in the job table.
SUBSCRIBE = "INSERT INTO outbox.destination (name, topics) VALUES ('application', '{relay.*}')"
