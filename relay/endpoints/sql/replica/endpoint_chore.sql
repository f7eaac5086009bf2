-- The first endpoint with a maintenance task (a row of outbox.endpoint_chore) after the name `after`; `on_dead` is null
-- if it is deleted. `added` has the tasks that this statement has seen, for endpoint_chore_done.sql. The latest of them
-- that asks for a retry was added at `retry_asked_at`.
--
-- locks   none. Two replicas may do the same task, which is harmless.
-- index   endpoint_chore_pkey; endpoint_pkey.
SELECT c.name, (SELECT e.on_dead FROM outbox.endpoint e WHERE e.name = c.name) AS on_dead,
       ARRAY(SELECT k.added_at FROM outbox.endpoint_chore k WHERE k.name = c.name) AS added,
       (SELECT max(k.added_at) FILTER (WHERE k.retry) FROM outbox.endpoint_chore k WHERE k.name = c.name) AS retry_asked_at
  FROM outbox.endpoint_chore c
 WHERE c.name > %(after)s::text
 ORDER BY c.name
 LIMIT 1
