-- Returns the next `batch_size` jobs after the id `after` that were erased during the backfill of `destination`. An
-- erased job keeps its topic and idempotency key, which identify its event. Both are null if the job has been deleted.
--
-- locks   none.
-- index   backfill_erasure_pkey; job_pkey.
-- order   id.
SELECT e.job_id AS id, j.topic, j.idempotency_key
  FROM outbox.backfill_erasure e
  LEFT JOIN LATERAL (SELECT k.topic, k.idempotency_key FROM outbox.job k WHERE k.id = e.job_id LIMIT 1) j ON true
 WHERE e.destination = %(destination)s AND e.job_id > %(after)s::bigint
 ORDER BY e.job_id
 LIMIT %(batch_size)s
