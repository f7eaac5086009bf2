-- The `run_at` of a job that has been due for `late_s` seconds at an endpoint that has no reason to get nothing. No row
-- if there is none.
--
-- It steps from range to range until it finds one, so the jobs of paused and failing endpoints hide nothing. Callers
-- run it only while no endpoint gets a request.
--
-- locks   none.
-- index   job_due, one step for each range; endpoint_pkey.
WITH RECURSIVE front AS (
    SELECT 'ep.' AS destination, -1::smallint AS priority, false AS retries, NULL::timestamptz AS run_at
     UNION ALL
    SELECT n.*
      FROM front f
     CROSS JOIN LATERAL (
           SELECT j.destination, j.priority, j.attempts > 0, j.run_at
             FROM outbox.job j
            WHERE j.status = 'pending' AND j.destination < \ir endpoints_end.sql
              AND (j.destination, j.priority, (j.attempts > 0)) > (f.destination, f.priority, f.retries)
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1) n
)
SELECT f.run_at
  FROM front f
 CROSS JOIN LATERAL (
       SELECT
         FROM outbox.endpoint e
        WHERE e.name = f.destination AND e.state = 'active' AND e.failing_since IS NULL AND e.fault IS NULL
        LIMIT 1) healthy
 WHERE f.run_at <= now() - %(late_s)s::float8 * interval '1 s'
 LIMIT 1
