-- The timers with these keys, if they still belong to the entity.
--
-- locks   none.
-- index   timer_pkey, one row for each key.
-- order   time.
SELECT t.*, statement_timestamp() AS now
  FROM unnest(%(tenants)s::text[], %(topics)s::text[], %(names)s::text[]) AS k (tenant, topic, name)
 CROSS JOIN LATERAL (
       SELECT m.topic, m.name, m.run_at, m.entity_key, m.error
         FROM outbox.timer m
        WHERE m.tenant = k.tenant AND m.topic = k.topic AND m.name = k.name
        LIMIT 1) t
 WHERE t.entity_key = %(entity_key)s::text
 ORDER BY t.run_at
