-- The poll query. Returns the first due row of each range of job_due, where a range is one destination, one priority,
-- and either first attempts or retries. Paused destinations and endpoints are omitted. A final summary row contains the
-- seconds until the next job becomes due.
--
-- This is a loose index scan. It costs one index lookup per range with pending rows, regardless of the number of other
-- destinations, and skips all endpoints in one lookup. It reads only the first row of each range. If that row is due,
-- the range's future jobs are therefore not seen until a later poll.
--
-- `known` lists destinations that are already known to have due jobs. Their due rows are omitted, because processing
-- thousands of rows would block the replica's event loop for tens of milliseconds.
--
-- locks   None. Rows locked by a claim are returned too.
-- index   job_due, jumping from the first row of one range to the first row of the next. Each lookup has to read past
--         any dead tuples that vacuum has not removed yet.
-- order   Index order, with the summary row last.
WITH RECURSIVE front AS (
    (SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at, j.id
       FROM outbox.job j
      WHERE j.status = 'pending'
      ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
      LIMIT 1)
     UNION ALL
    SELECT n.*
      FROM front f
     CROSS JOIN LATERAL (
           SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at, j.id
             FROM outbox.job j
            WHERE j.status = 'pending'
              AND (j.destination, j.priority, (j.attempts > 0))
                  > (CASE WHEN starts_with(f.destination, 'ep.')
                          THEN least(\ir endpoints_end.sql,
                                     (SELECT d.name FROM outbox.destination d
                                       WHERE d.name > f.destination ORDER BY 1 LIMIT 1))
                          ELSE f.destination END,
                     CASE WHEN starts_with(f.destination, 'ep.') THEN -1 ELSE f.priority END::smallint, f.retries)
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1
           ) n
),
first AS MATERIALIZED (
    SELECT f.*
      FROM front f
     WHERE NOT starts_with(f.destination, 'ep.')
       AND NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = f.destination AND d.paused_at IS NOT NULL)
)
SELECT f.destination, f.priority, f.retries, f.run_at, f.id, NULL::float8 AS next_due_s
  FROM first f
 WHERE f.run_at <= now() AND f.destination NOT IN (SELECT unnest(%(known)s::text[]))
 UNION ALL
SELECT NULL, NULL, NULL, NULL, NULL, extract(epoch FROM min(f.run_at) FILTER (WHERE f.run_at > now()) - now())::float8
  FROM first f
 ORDER BY destination, priority, retries
