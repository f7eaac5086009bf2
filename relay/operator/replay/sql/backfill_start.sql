-- Begins a backfill and reserves ids for its copies. Changes nothing if another process has begun the same, or if the
-- destination is registered.
--
-- locks   the reservation's advisory lock, until the commit; after registry_lock.sql, so that no `relay sync` registers
--         the destination meanwhile.
-- index   backfill_pkey; destination_pkey.
INSERT INTO outbox.backfill (destination, source, topic, since, next_id, last_id)
SELECT %(destination)s, %(source)s, %(topic)s, %(since)s, r.first_id, r.last_id
  FROM outbox.reserve_ids() AS r
 WHERE NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = %(destination)s)
    ON CONFLICT (destination) DO NOTHING
