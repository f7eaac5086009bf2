-- Adds an endpoint as an application does, and returns its name.
--
-- locks   those of outbox.add_endpoint.
SELECT outbox.add_endpoint(%(tenant)s, %(url)s, %(topics)s::text[], secret => %(secret)s)
