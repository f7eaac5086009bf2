-- Returns the tenant that owns an endpoint.
--
-- locks   none.
-- index   endpoint_pkey.
SELECT e.tenant FROM outbox.endpoint e WHERE e.name = %(name)s
