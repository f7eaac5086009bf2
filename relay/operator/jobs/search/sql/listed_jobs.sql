-- Loads the jobs that a search has found. It repeats the filter, because a job may have changed since the scan.
--
-- locks   none.
-- index   job_pkey; attempt_pkey.
-- order   same as `ids`.
SELECT j.id, j.destination, j.topic, j.entity_key, j.idempotency_key, j.status, j.attempts, j.created_at, j.run_at,
       j.finished_at, j.discard_reason, j.superseded_by, j.tenant, \ir last_error.sql AS error
  FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (\ir job_filter.sql) IS TRUE
 ORDER BY array_position(%(ids)s::bigint[], j.id)
