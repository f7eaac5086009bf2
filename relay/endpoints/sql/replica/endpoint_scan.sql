-- One batch of the background scan, which finds due jobs that the poll has missed: late commits and old backlogs. A
-- loose index scan visits up to `limit` endpoints with pending jobs after the name `after`, and stops early once
-- `wanted` of them have a job that can be sent. Returns those endpoints, and whether each has a job that is more than
-- 2 s overdue. If the scan stopped at either limit, the last row has `more` set.
--
-- An endpoint that is paused, disabled or waiting for a probe costs two index lookups, regardless of its backlog. A
-- deleted endpoint is returned, so that endpoint_load.sql schedules the discarding of its jobs. If the parameter
-- `sifts` is true, failing endpoints that may still be sent new jobs between their probes (test requests) are returned
-- too.
--
-- locks   none.
-- index   job_due, skipping from one destination to the next; endpoint_pkey. endpoints_end.sql explains the bound.
-- order   name.
WITH RECURSIVE walk AS (
    SELECT 0 AS step, 0 AS found, %(after)s::text AS name, NULL::timestamptz AS run_at
     UNION ALL
    SELECT w.step + 1, w.found + (d.run_at IS NOT NULL)::integer, n.destination, d.run_at
      FROM walk w
     CROSS JOIN LATERAL (
           SELECT j.destination, j.run_at
             FROM outbox.job j
            WHERE j.status = 'pending' AND j.destination > w.name AND j.destination < \ir endpoints_end.sql
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1
           ) n
      LEFT JOIN LATERAL (
           SELECT e.state <> 'active' OR e.fault IS NOT NULL OR e.probe_at IS NOT NULL AS waits,
                  %(sifts)s::boolean AND e.state = 'active' AND e.fault IS NULL AND e.probe_at IS NOT NULL
                  AND e.sifts_until > now() AS sifts
             FROM outbox.endpoint e
            WHERE e.name = n.destination
            LIMIT 1
           ) e ON true
     CROSS JOIN LATERAL (
           SELECT CASE WHEN e.sifts
                       THEN (SELECT min(f.run_at)
                               FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
                              CROSS JOIN unnest('{f}'::boolean[]) AS k (retries)
                              CROSS JOIN LATERAL (
                                    SELECT j.run_at
                                      FROM outbox.job j
                                     WHERE j.status = 'pending' AND j.destination = n.destination
                                       AND j.priority = p.priority AND (j.attempts > 0) = k.retries
                                       AND j.run_at <= now()
                                     ORDER BY j.run_at, j.id
                                     LIMIT 1) f)
                       WHEN NOT starts_with(n.destination, 'ep.') OR e.waits THEN NULL
                       WHEN n.run_at <= now() OR e.waits IS NULL THEN n.run_at
                       ELSE nullif(least(outbox.first_run_at(n.destination), now()), now())
                  END AS run_at
           OFFSET 0
           ) d
     WHERE w.step < %(limit)s AND w.found < %(wanted)s
)
SELECT w.name, w.run_at IS NOT NULL AS due, w.run_at < now() - interval '2 s' AS overdue,
       w.step = %(limit)s OR w.found = %(wanted)s AS more
  FROM walk w
 WHERE w.run_at IS NOT NULL OR w.step = %(limit)s
 ORDER BY w.step
