-- For each of the `destinations`, returns the examples that its findings cite: the job with the most failed attempts,
-- the newest dead letter, and the earliest lease expiry. Both jobs come with their last error. `dead_since` is the time
-- at which the oldest dead letter died.
--
-- `failing_ids`, `death_ids` and `lease_ids` contain, per destination, the job that the last count of the whole backlog
-- (backlog_count.sql) selected, or null. That count may be a minute old, so these jobs are only candidates alongside
-- the jobs sampled here. Dead letters are sampled from both ends of the destination's range in job_dead.
--
-- The job with the most failures is chosen from all running jobs and from the 5 retries that are due first and last at
-- each priority. That job has the longest backoff, so it is usually due last. Running jobs are read only if `running`
-- is true, because job_running keeps a dead tuple for every delivered job while vacuum is held back.
--
-- Joining `kind` turns the condition on `attempts` into an equality, which the planner can match to the expression
-- column of job_due.
--
-- locks   none.
-- index   job_due, job_running, job_dead, job_pkey; attempt_pkey, which has at most 50 rows per job.
-- order   none.
SELECT n.name, worst.id AS failing_id, worst.attempts AS failing_attempts, worst.run_at AS retry_at,
       -- Use the latest attempt number 1, because a redrive restarts the numbering. Retention may have deleted that
       -- row, hence the fallback.
       coalesce((SELECT a.failed_at
                   FROM outbox.attempt a
                  WHERE a.job_id = worst.id AND a.attempt = 1
                  ORDER BY a.claim DESC
                  LIMIT 1), worst.due_since) AS failing_since,
       dead.id AS dead_id, dead.first_at AS dead_since,
       least(running.lease_end, (SELECT k.locked_until FROM outbox.job k WHERE k.id = n.lease_id)) AS lease_end,
       f.failed_at AS failure_at, f.error_class AS failure_error_class, f.detail AS failure_detail,
       f.trace_id AS failure_trace_id, f.job_id AS failure_job_id, d.job_id AS death_job_id,
       d.failed_at AS death_at, d.error_class AS death_error_class, d.detail AS death_detail,
       d.trace_id AS death_trace_id
  FROM unnest(%(destinations)s::text[], %(failing_ids)s::bigint[], %(death_ids)s::bigint[], %(lease_ids)s::bigint[])
       AS n (name, failing_id, death_id, lease_id)
 CROSS JOIN LATERAL (
       SELECT min(j.locked_until) AS lease_end,
              -(max(ARRAY[j.attempts, -j.id]) FILTER (WHERE j.attempts > 1))[2] AS retry_id
         FROM outbox.job j
        WHERE j.status = 'running' AND j.destination = n.name AND %(running)s::boolean) running
  LEFT JOIN LATERAL (
       SELECT c.id, c.attempts, c.run_at, coalesce(c.scheduled_at, c.created_at) AS due_since
         FROM (SELECT e.*
                 FROM unnest('{0,1,2,3}'::smallint[]) AS level (priority)
                CROSS JOIN unnest('{t}'::boolean[]) AS kind (retries)
                CROSS JOIN LATERAL (
                      (SELECT k.id, k.attempts, k.run_at, k.scheduled_at, k.created_at
                         FROM outbox.job k
                        WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                          AND (k.attempts > 0) = kind.retries
                        ORDER BY k.run_at, k.id
                        LIMIT 5)
                       UNION ALL
                      (SELECT k.id, k.attempts, k.run_at, k.scheduled_at, k.created_at
                         FROM outbox.job k
                        WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                          AND (k.attempts > 0) = kind.retries
                        ORDER BY k.run_at DESC, k.id DESC
                        LIMIT 5)) e
                UNION ALL
               SELECT k.id, k.attempts - 1, k.run_at, k.scheduled_at, k.created_at
                 FROM outbox.job k
                WHERE k.id = running.retry_id
                UNION ALL
               SELECT k.id, k.attempts, k.run_at, k.scheduled_at, k.created_at
                 FROM outbox.job k
                WHERE k.id = n.failing_id AND (k.status = 'pending' AND k.attempts > 0) IS TRUE) c
        ORDER BY c.attempts DESC, c.id
        LIMIT 1) worst ON true
  LEFT JOIN LATERAL (
       SELECT c.id, min(c.finished_at) OVER () AS first_at
         FROM ((SELECT j.id, j.finished_at
                  FROM outbox.job j
                 WHERE j.status = 'dead' AND (j.destination, j.id) > (n.name, 0) AND j.destination <= n.name
                 ORDER BY j.destination, j.id
                 LIMIT 1)
                UNION ALL
               (SELECT j.id, j.finished_at
                  FROM outbox.job j
                 WHERE j.status = 'dead' AND (j.destination, j.id) <= (n.name, 9223372036854775807)
                   AND j.destination >= n.name
                 ORDER BY j.destination DESC, j.id DESC
                 LIMIT 1)
                UNION ALL
               SELECT j.id, j.finished_at FROM outbox.job j WHERE j.id = n.death_id AND (j.status = 'dead') IS TRUE) c
        ORDER BY c.finished_at DESC, c.id
        LIMIT 1) dead ON true
  LEFT JOIN LATERAL (SELECT a.* FROM outbox.attempt a WHERE a.job_id = worst.id ORDER BY a.claim DESC LIMIT 1) f ON true
  LEFT JOIN LATERAL (SELECT a.* FROM outbox.attempt a WHERE a.job_id = dead.id ORDER BY a.claim DESC LIMIT 1) d ON true
