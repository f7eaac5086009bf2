-- Returns the position and key of the current test's running jobs (see job_watermark.sql), and whether each job is for
-- an endpoint.
--
-- locks   none.
-- index   job_running.
-- order   none.
SELECT outbox.position_of(j), j.idempotency_key, starts_with(j.destination, 'ep.')
  FROM outbox.job j
 WHERE j.status = 'running' AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s)
