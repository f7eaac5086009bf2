-- Returns the jobs in `ids` that no longer exist but still have a stored response body. A job has at most 50 attempts,
-- so the number of ids bounds the work.
--
-- locks   none; clear_responses.sql checks again.
-- index   job_pkey; attempt_pkey.
-- order   none.
SELECT i.id
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 WHERE (SELECT true FROM outbox.job j WHERE j.id = i.id) IS NULL
   AND (SELECT bool_or(a.response <> '') FROM outbox.attempt a WHERE a.job_id = i.id)
