-- Writes the encrypted credentials of endpoints in place of all that they had. The commit waits for the disk, so a new
-- secret cannot be lost after it was used or shown.
--
-- locks   the rows, which the transaction has locked before it read them.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET origin = coalesce(s.origin, e.origin), key_id = s.key_id, sealed = s.sealed, unsealed = NULL, fault = s.fault,
       version = e.version + 1, changed = true
  FROM unnest(%(names)s::text[], %(origins)s::text[], %(key_ids)s::text[], %(sealed)s::bytea[], %(faults)s::text[])
       AS s (name, origin, key_id, sealed, fault)
 WHERE e.name = s.name
