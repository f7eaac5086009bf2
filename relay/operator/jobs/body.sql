-- Returns the body, as bytes, and the producer's headers for each job in `ids`.
--
-- locks   none.
-- index   job_pkey.
-- order   id.
SELECT j.id, coalesce(convert_to(j.payload::text, 'UTF8'), j.body) AS body, j.headers
  FROM outbox.job j
 WHERE j.id = ANY (%(ids)s)
 ORDER BY j.id
