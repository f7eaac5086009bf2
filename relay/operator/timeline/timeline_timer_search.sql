-- Scans the next `cap` timers after the `after_*` key (keyset pagination). Returns one row with the number of timers
-- scanned, the last key scanned, and the keys of up to `limit` timers that belong to the entity, earliest first. A key
-- is an array of tenant, topic and name.
--
-- locks   none.
-- index   timer_pkey.
WITH examined AS MATERIALIZED (
    SELECT t.tenant, t.topic, t.name, t.entity_key, t.run_at
      FROM outbox.timer t
     WHERE (t.tenant, t.topic, t.name) > (%(after_tenant)s::text, %(after_topic)s::text, %(after_name)s::text)
     ORDER BY t.tenant, t.topic, t.name
     LIMIT %(cap)s
)
SELECT (SELECT count(*) FROM examined) AS timers,
       (SELECT ARRAY[e.tenant, e.topic, e.name]
          FROM examined e
         ORDER BY e.tenant DESC, e.topic DESC, e.name DESC
         LIMIT 1) AS last,
       ARRAY(SELECT ARRAY[e.tenant, e.topic, e.name]
               FROM examined e
              WHERE e.entity_key = %(entity_key)s::text AND (%(tenant)s::text IS NULL OR e.tenant = %(tenant)s::text)
              ORDER BY e.run_at
              LIMIT %(limit)s) AS found
