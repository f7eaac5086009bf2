-- Returns the failing endpoints that have a due job, but whose next probe (a request that tests for recovery) is not
-- due yet. If `name` is not null, only that endpoint is checked.
--
-- locks   none.
-- index   endpoint_probe; job_due, the first row per priority, for first attempts and for retries. That lookup is
--         inlined because outbox_reader may not call outbox.first_run_at.
-- order   name, as an expression, so that the planner does not scan endpoint_pkey to avoid the sort.
SELECT e.name
  FROM outbox.endpoint e
 WHERE e.probe_at > now() AND (%(name)s::text IS NULL OR e.name = %(name)s::text)
   AND (SELECT min(f.run_at)
          FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
         CROSS JOIN unnest('{f,t}'::boolean[]) AS k (retries)
         CROSS JOIN LATERAL (
               SELECT j.run_at
                 FROM outbox.job j
                WHERE j.status = 'pending' AND j.destination = e.name
                  AND j.priority = p.priority AND (j.attempts > 0) = k.retries
                ORDER BY j.run_at, j.id
                LIMIT 1
               ) f) <= now()
 ORDER BY e.name || ''
