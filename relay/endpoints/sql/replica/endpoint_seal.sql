-- Replaces the endpoints' credentials with newly encrypted ones, and clears the plaintext. The commit is synchronous,
-- so a new secret cannot be lost after it has been used or shown.
--
-- locks   the rows, which the transaction has locked before it read them.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET origin = coalesce(s.origin, e.origin), key_id = s.key_id, sealed = s.sealed, unsealed = NULL, fault = s.fault,
       version = e.version + 1, changed = true
  FROM unnest(%(names)s::text[], %(origins)s::text[], %(key_ids)s::text[], %(sealed)s::bytea[], %(faults)s::text[])
       AS s (name, origin, key_id, sealed, fault)
 WHERE e.name = ANY (ARRAY[s.name])
