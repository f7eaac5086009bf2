"""The relay's own events about endpoints, as an application subscribes to them."""

EVENTS = "SELECT topic, payload FROM outbox.job WHERE destination = 'application' ORDER BY id"
# No replica sends to it, so its events stay in the table.
SUBSCRIBE = "INSERT INTO outbox.destination (name, topics) VALUES ('application', '{relay.*}')"
