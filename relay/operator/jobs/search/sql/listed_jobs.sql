-- Loads the jobs that a search has found. It repeats the filter, because a job may have changed since the scan.
--
-- locks   none.
-- index   job_pkey; attempt_pkey; delivery_pkey.
-- order   same as `ids`.
SELECT j.id, outbox.position_of(j) AS sequence,
       j.destination, j.topic, j.entity_key, j.idempotency_key, j.status, j.attempts, j.created_at, j.run_at,
       j.finished_at, j.discard_reason, j.superseded_by, j.tenant, \ir last_error.sql AS error,
       coalesce((SELECT d.delivered_at FROM outbox.delivery d WHERE d.job_id = j.id ORDER BY d.delivered_at LIMIT 1),
                CASE j.status WHEN 'done' THEN j.finished_at END) AS first_delivered_at
  FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (\ir job_filter.sql) IS TRUE
 ORDER BY array_position(%(ids)s::bigint[], j.id)
