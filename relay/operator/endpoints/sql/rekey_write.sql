-- Stores re-encrypted credentials. The endpoint's version does not change, so the replicas' caches stay valid.
--
-- locks   the endpoints' rows, which rekey_scan.sql has already locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET key_id = %(key_id)s, sealed = s.sealed
  FROM unnest(%(names)s::text[], %(sealed)s::bytea[]) AS s (name, sealed)
 WHERE e.name = ANY (ARRAY[s.name])
