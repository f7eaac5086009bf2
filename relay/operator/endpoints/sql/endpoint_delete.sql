-- Deletes an endpoint of a tenant. Returns false if the tenant has no such endpoint.
--
-- locks   the endpoint's row; waits if it is locked.
-- index   endpoint_pkey.
SELECT outbox.delete_endpoint(%(tenant)s::text, %(name)s::text, %(actor)s::text, %(why)s::text) AS deleted
