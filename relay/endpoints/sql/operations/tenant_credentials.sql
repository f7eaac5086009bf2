-- The columns of a tenant's endpoints, or of the one with `name`, that outbox_reader may not read.
--
-- locks   none.
-- index   endpoint_slot.
-- order   none.
SELECT e.name, e.key_id, e.sealed AS ciphertext, e.unsealed IS NULL AS sealed
  FROM outbox.endpoint e
 WHERE e.tenant = %(tenant)s AND (%(name)s::text IS NULL OR e.name = %(name)s::text)
