-- Deletes an endpoint of a tenant. Returns false if the tenant has no such endpoint.
--
-- locks   the row, waited for.
-- index   endpoint_pkey.
SELECT outbox.delete_endpoint(%(tenant)s::text, %(name)s::text, %(actor)s::text, %(why)s::text) AS deleted
