-- Returns whether each job in `ids` has nothing left to erase: erase.sql and erase_attempts.sql would not change it.
--
-- locks   none.
-- index   job_pkey; attempt_pkey; delivery_pkey.
-- order   none.
SELECT j.id,
       (j.status = 'discarded' AND j.discard_reason IS NULL AND j.entity_key IS NULL AND j.headers IS NULL
        AND j.payload IS NULL AND octet_length(j.body) = 0
        AND (SELECT true FROM outbox.attempt a WHERE a.job_id = j.id LIMIT 1) IS NULL
        AND (SELECT true FROM outbox.delivery d WHERE d.job_id = j.id LIMIT 1) IS NULL) IS TRUE AS is_erased
  FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[])
