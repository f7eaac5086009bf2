-- Jobs by id in any status, with their last error. `retry_at` is null unless the job waits for a retry.
--
-- locks   none.
-- index   job_pkey; attempt_pkey.
-- order   destination, id; so id within a lane.
SELECT j.id, j.destination, j.topic, j.entity_key, j.status, j.holds_lane, j.redrive, j.attempts, j.finished_at, a.error,
       NULL AS behind, CASE WHEN j.status = 'pending' AND j.attempts > 0 AND j.run_at > now() THEN j.run_at END AS retry_at
  FROM outbox.job j
  LEFT JOIN LATERAL (
       SELECT k.error_class || ': ' || k.detail AS error
         FROM outbox.attempt k
        WHERE k.job_id = j.id
        ORDER BY k.claim DESC
        LIMIT 1
       ) a ON true
 WHERE j.id = ANY (%(ids)s::bigint[])
 ORDER BY j.destination, j.id
