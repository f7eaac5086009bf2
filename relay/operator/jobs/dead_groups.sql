-- Groups the jobs in `ids` by destination, topic and last error. Jobs that are no longer dead are ignored.
--
-- locks   none.
-- index   job_pkey; attempt_pkey. IS TRUE prevents the planner from using the partial index job_dead.
-- order   none.
SELECT j.destination, j.topic, a.error, count(*) AS jobs, count(*) FILTER (WHERE j.holds_lane) AS blocking,
       min(j.finished_at) AS first_at, max(j.finished_at) AS last_at
  FROM outbox.job j
  LEFT JOIN LATERAL (
       SELECT btrim(k.error_class || ': ' || k.detail) AS error
         FROM outbox.attempt k
        WHERE k.job_id = j.id
        ORDER BY k.claim DESC
        LIMIT 1) a ON true
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead') IS TRUE
 GROUP BY j.destination, j.topic, a.error
