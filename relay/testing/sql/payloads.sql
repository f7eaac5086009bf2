-- Returns the distinct request bodies of the current test's jobs (see job_watermark.sql) that have one of `topics`.
-- The copies of a job for several destinations count as one job. Erased jobs, which are discarded and have an empty
-- body, are omitted.
--
-- locks   none.
-- index   none: a test database is small.
-- order   id.
SELECT min(j.id), j.topic, coalesce(convert_to(j.payload::text, 'UTF8'), j.body)
  FROM outbox.job j
 WHERE (j.id > %(newest_id)s OR j.created_at > %(newest_at)s)
   AND j.topic = ANY (%(topics)s::text[])
   AND num_nonnulls(j.payload, j.body) > 0
   AND (j.status = 'discarded' AND j.body = '') IS NOT TRUE
 GROUP BY 2, 3, j.tenant, j.idempotency_key
 ORDER BY 1
