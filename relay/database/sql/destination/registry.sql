-- The registered destinations.
--
-- locks   none. `relay sync` first takes the table lock in registry_lock.sql, because it acts on the result.
-- index   none: a few rows.
-- order   name.
SELECT d.name, d.topics, d.on_dead, d.generation, d.retired_at IS NOT NULL AS retired, d.paused_at IS NOT NULL AS paused
  FROM outbox.destination d
 ORDER BY d.name
