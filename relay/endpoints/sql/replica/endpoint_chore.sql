-- Returns the first endpoint after the name `after` that has maintenance tasks (rows of outbox.endpoint_chore).
-- `on_dead` is null if the endpoint was deleted. `added` identifies the tasks seen here, for endpoint_chore_done.sql.
-- `retry_asked_at` is when the latest retry task was added.
--
-- locks   none. Two replicas may do the same task, which is harmless.
-- index   endpoint_chore_pkey; endpoint_pkey.
SELECT c.name, (SELECT e.on_dead FROM outbox.endpoint e WHERE e.name = c.name) AS on_dead,
       ARRAY(SELECT k.added_at FROM outbox.endpoint_chore k WHERE k.name = c.name) AS added,
       (SELECT max(k.added_at) FILTER (WHERE k.retry) FROM outbox.endpoint_chore k WHERE k.name = c.name)
           AS retry_asked_at
  FROM outbox.endpoint_chore c
 WHERE c.name > %(after)s::text
 ORDER BY c.name
 LIMIT 1
