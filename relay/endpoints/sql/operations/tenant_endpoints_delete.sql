-- Deletes all endpoints of a tenant. Returns a row for each.
--
-- locks   the rows, waiting if necessary.
-- index   endpoint_slot, then endpoint_pkey.
-- order   slot.
SELECT outbox.delete_endpoint(e.tenant, e.name, %(actor)s::text, %(why)s::text) AS deleted
  FROM outbox.endpoint e
 WHERE e.tenant = %(tenant)s
 ORDER BY e.slot
