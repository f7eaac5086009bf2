-- Scans the next `batch_size` timers after the keyset cursor `after_*`, and returns the first `limit` that match the
-- filters. Every row also contains the batch's total number of matches and the next cursor. If there is no timer to
-- return, the result is one row with NULL timer columns. At the end of the table, no rows are returned.
--
-- locks   none.
-- index   timer_pkey.
-- order   set-aside (failed) timers first, then by `run_at`, as in timer_next.sql.
WITH examined AS MATERIALIZED (
    SELECT t.tenant, t.topic, t.name, t.run_at, t.created_at, t.entity_key, t.destination, t.idempotency_key,
           t.priority, t.failed_at, t.error
      FROM outbox.timer t
     WHERE (t.tenant, t.topic, t.name) > (%(after_tenant)s::text, %(after_topic)s::text, %(after_name)s::text)
     ORDER BY t.tenant, t.topic, t.name
     LIMIT %(batch_size)s
),
matching AS MATERIALIZED (
    SELECT e.*
      FROM examined e
     WHERE (%(tenant)s::text IS NULL OR e.tenant = %(tenant)s::text)
       AND (%(topic)s::text IS NULL OR e.topic = %(topic)s::text
            OR (right(%(topic)s::text, 1) = '*' AND starts_with(e.topic, left(%(topic)s::text, -1))))
       AND (%(name)s::text IS NULL OR e.name = %(name)s::text)
       AND (%(entity_key)s::text IS NULL OR e.entity_key = %(entity_key)s::text)
       AND (%(destination)s::text IS NULL OR e.destination = %(destination)s::text)
       AND (%(idempotency_key)s::text IS NULL OR e.idempotency_key = %(idempotency_key)s::text)
       AND (NOT %(set_aside)s::boolean OR e.failed_at IS NOT NULL)
)
SELECT m.topic, m.name, nullif(m.tenant, '') AS tenant, m.run_at, m.created_at, m.entity_key, m.destination,
       m.idempotency_key, m.priority, m.failed_at, m.error,
       (SELECT count(*) FROM matching) AS matched,
       l.tenant AS after_tenant, l.topic AS after_topic, l.name AS after_name
  FROM (SELECT e.tenant, e.topic, e.name FROM examined e ORDER BY e.tenant DESC, e.topic DESC, e.name DESC LIMIT 1) l
  LEFT JOIN (SELECT * FROM matching k ORDER BY k.failed_at, k.run_at LIMIT %(limit)s) m ON true
 ORDER BY m.failed_at, m.run_at
