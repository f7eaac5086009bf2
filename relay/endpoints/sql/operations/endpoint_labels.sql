-- What lists show of the endpoints with these names. A deleted endpoint has no row.
--
-- locks   none.
-- index   endpoint_pkey.
SELECT e.name, e.description, e.origin FROM outbox.endpoint e WHERE e.name = ANY (%(names)s::text[])
