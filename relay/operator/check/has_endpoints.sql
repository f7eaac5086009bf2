-- Whether the database has an endpoint.
--
-- locks   none.
SELECT EXISTS (SELECT FROM outbox.endpoint) AS has_endpoints
