-- Returns the lowest id, starting at `from_id`, among the current test's jobs (see job_watermark.sql) that are neither
-- delivered nor discarded. If `tenant` is not NULL, only jobs for that tenant's endpoints are considered.
--
-- locks   none.
-- index   job_pkey, or job_tenant.
-- order   id.
SELECT j.id
  FROM outbox.job j
 WHERE j.id >= %(from_id)s AND j.status NOT IN ('done', 'discarded')
   AND (%(tenant)s::text IS NULL OR (j.tenant = %(tenant)s AND starts_with(j.destination, 'ep.')))
   AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s)
 ORDER BY j.id
 LIMIT 1
