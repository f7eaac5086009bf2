-- Returns all timers, or only those for `topic` if it is not NULL.
--
-- locks   none.
-- index   none: a test database is small.
-- order   run_at, then tenant, topic and name.
SELECT t.topic, t.name, nullif(t.tenant, ''), t.run_at, t.entity_key, t.payload, t.error
  FROM outbox.timer t
 WHERE %(topic)s::text IS NULL OR t.topic = %(topic)s
 ORDER BY t.run_at, t.tenant, t.topic, t.name
