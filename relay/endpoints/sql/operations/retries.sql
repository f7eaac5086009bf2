-- Finds the failed jobs of one destination and priority that are still in backoff. Scans `batch_size` jobs after the
-- cursor (`after_run_at`, `after_id`). If the batch is full, also returns the last job scanned, with `more` set, as the
-- next cursor. Due jobs are scanned too, because a job can be due for an early try (an uncounted retry) while its
-- planned attempt is still in the future.
--
-- Jobs that failed after `started_at` are excluded, because the caller has already retried them.
--
-- locks   none.
-- index   job_due; attempt_pkey.
-- order   run_at, id. `run_at` is returned as text, which represents any timestamp exactly.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.run_at, greatest(j.run_at, j.planned_at) > now() AS waits
      FROM outbox.job j
     WHERE j.status = 'pending' AND j.destination = %(destination)s::text AND j.priority = %(priority)s::smallint
       AND (j.attempts > 0) = true
       AND (j.run_at, j.id) > (%(after_run_at)s::timestamptz, %(after_id)s::bigint)
     ORDER BY j.run_at, j.id
     LIMIT %(batch_size)s
),
annotated AS MATERIALIZED (
    SELECT s.*, a.failed_at, row_number() OVER (ORDER BY s.run_at, s.id) AS ordinal
      FROM scanned s
      LEFT JOIN LATERAL (
           SELECT k.failed_at
             FROM outbox.attempt k
            WHERE s.waits AND k.job_id = s.id
            ORDER BY k.claim DESC
            LIMIT 1
           ) a ON true
)
SELECT d.id, f.matches, d.ordinal = %(batch_size)s AS more, d.run_at::text AS exact_run_at
  FROM annotated d
 CROSS JOIN LATERAL (
       SELECT d.waits AND (d.failed_at IS NULL OR d.failed_at <= %(started_at)s::timestamptz) AS matches) f
 WHERE f.matches OR d.ordinal = %(batch_size)s
 ORDER BY d.ordinal
