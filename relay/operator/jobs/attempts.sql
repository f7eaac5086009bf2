-- Returns the stored failed attempts of the jobs in `ids`, with each response truncated to `response_bytes`.
--
-- locks   none.
-- index   attempt_pkey.
-- order   job, then claim.
SELECT a.job_id, a.claim, a.attempt, a.failed_at, a.replica, a.error_class, a.status, a.duration_s, a.detail,
       a.trace_id, substr(a.response, 1, %(response_bytes)s::integer) AS response
  FROM outbox.attempt a
 WHERE a.job_id = ANY (%(ids)s)
 ORDER BY a.job_id, a.claim
