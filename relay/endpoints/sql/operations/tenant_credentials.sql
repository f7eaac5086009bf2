-- Returns the credential columns, which outbox_reader may not read, of a tenant's endpoints or only of endpoint `name`.
--
-- locks   none.
-- index   endpoint_slot.
-- order   none.
SELECT e.name, e.key_id, e.sealed AS ciphertext, e.unsealed IS NULL AS sealed
  FROM outbox.endpoint e
 WHERE e.tenant = %(tenant)s AND (%(name)s::text IS NULL OR e.name = %(name)s::text)
