-- Returns the description and URL origin of the named endpoints, for display in lists. Deleted endpoints have no row.
--
-- locks   none.
-- index   endpoint_pkey.
SELECT e.name, e.description, e.origin FROM outbox.endpoint e WHERE e.name = ANY (%(names)s::text[])
