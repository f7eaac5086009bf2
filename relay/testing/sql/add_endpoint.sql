-- Adds an endpoint the way an application would, and returns its name.
--
-- locks   the locks taken by outbox.add_endpoint.
SELECT outbox.add_endpoint(%(tenant)s, %(url)s, %(topics)s::text[], secret => %(secret)s)
