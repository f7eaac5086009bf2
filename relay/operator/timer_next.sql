-- Returns the first `limit` timers that failed to fire and were set aside. Unless `set_aside` is true, also returns the
-- next `limit` timers to fire.
--
-- locks   none.
-- index   timer_failed and timer_due, each from its start.
-- order   none; the caller sorts them.
(SELECT t.topic, t.name, nullif(t.tenant, '') AS tenant, t.run_at, t.created_at, t.entity_key, t.destination,
        t.idempotency_key, t.priority, t.failed_at, t.error
   FROM outbox.timer t
  WHERE t.failed_at IS NOT NULL
  ORDER BY t.failed_at
  LIMIT %(limit)s)
UNION ALL
(SELECT t.topic, t.name, nullif(t.tenant, ''), t.run_at, t.created_at, t.entity_key, t.destination,
        t.idempotency_key, t.priority, t.failed_at, t.error
   FROM outbox.timer t
  WHERE t.failed_at IS NULL AND NOT %(set_aside)s::boolean
  ORDER BY t.run_at
  LIMIT %(limit)s)
