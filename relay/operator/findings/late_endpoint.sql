-- Returns the `run_at` of one job that has been due for at least `late_s` seconds although its endpoint is active and
-- healthy. Returns no row if there is no such job.
--
-- A skip scan reads the first job of each job_due range (one endpoint and priority, first attempts or retries) until
-- one qualifies, so a backlog at paused or failing endpoints cannot hide that job. Callers run this statement only
-- while no endpoint is receiving requests.
--
-- locks   none.
-- index   job_due, one lookup per range; endpoint_pkey.
WITH RECURSIVE range_start AS (
    SELECT 'ep.' AS destination, -1::smallint AS priority, false AS retries, NULL::timestamptz AS run_at
     UNION ALL
    SELECT n.*
      FROM range_start f
     CROSS JOIN LATERAL (
           SELECT j.destination, j.priority, j.attempts > 0, j.run_at
             FROM outbox.job j
            WHERE j.status = 'pending' AND j.destination < \ir endpoints_end.sql
              AND (j.destination, j.priority, (j.attempts > 0)) > (f.destination, f.priority, f.retries)
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1) n
)
SELECT f.run_at
  FROM range_start f
 CROSS JOIN LATERAL (
       SELECT
         FROM outbox.endpoint e
        WHERE e.name = f.destination AND e.state = 'active' AND e.failing_since IS NULL AND e.fault IS NULL
        LIMIT 1) healthy
 WHERE f.run_at <= now() - %(late_s)s::float8 * interval '1 s'
 LIMIT 1
