-- Writes the same credentials under another key. The version stays, so replicas keep the endpoints in their caches.
--
-- locks   the rows, which rekey_scan.sql has locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET key_id = %(key_id)s, sealed = s.sealed
  FROM unnest(%(names)s::text[], %(sealed)s::bytea[]) AS s (name, sealed)
 WHERE e.name = s.name
