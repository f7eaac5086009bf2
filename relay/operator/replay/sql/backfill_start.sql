-- Starts a backfill and reserves job ids for its copies. Does nothing if the destination already has a backfill or is
-- already registered.
--
-- locks   the advisory lock of outbox.reserve_ids, until commit. Run registry_lock.sql first, so that `relay sync`
--         cannot register the destination concurrently.
-- index   backfill_pkey; destination_pkey.
INSERT INTO outbox.backfill (destination, source, topic, since, next_id, last_id)
SELECT %(destination)s, %(source)s, %(topic)s, %(since)s, r.first_id, r.last_id
  FROM outbox.reserve_ids() AS r
 WHERE NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = %(destination)s)
    ON CONFLICT (destination) DO NOTHING
