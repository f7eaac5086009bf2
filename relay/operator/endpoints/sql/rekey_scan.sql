-- Returns the next `batch_size` endpoints after the name `after`. An endpoint is `stale` if it is encrypted with a key
-- other than `key_id`. The encrypted credentials are returned only for stale rows that could be locked.
--
-- locks   the stale rows, SKIP LOCKED, because an application's transaction may hold a row lock for a long time.
-- index   endpoint_pkey.
-- order   name.
SELECT s.name, s.stale, e.tenant, e.key_id, e.sealed
  FROM (SELECT k.name, (k.key_id <> %(key_id)s::text) IS TRUE AS stale
          FROM outbox.endpoint k
         WHERE k.name > %(after)s::text
         ORDER BY k.name
         LIMIT %(batch_size)s) s
  LEFT JOIN LATERAL (
       SELECT k.tenant, k.key_id, k.sealed
         FROM outbox.endpoint k
        WHERE s.stale AND k.name = s.name
          FOR UPDATE SKIP LOCKED
       ) e ON true
 ORDER BY s.name
