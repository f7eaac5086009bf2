-- Returns the jobs in `ids` that have nothing left to erase: erase.sql and erase_attempts.sql would not change them.
--
-- locks   none.
-- index   job_pkey; attempt_pkey; delivery_pkey.
-- order   none.
SELECT j.id
  FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[])
   AND (j.status = 'discarded' AND j.discard_reason IS NULL AND j.entity_key IS NULL AND j.headers IS NULL
        AND j.payload IS NULL AND octet_length(j.body) = 0) IS TRUE
   AND (SELECT true FROM outbox.attempt a WHERE a.job_id = j.id LIMIT 1) IS NULL
   AND (SELECT true FROM outbox.delivery d WHERE d.job_id = j.id LIMIT 1) IS NULL
