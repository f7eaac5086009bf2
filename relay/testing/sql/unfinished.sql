-- Returns the first id, from `from_id` on, of a job that is newer than the result of job_watermark.sql and neither delivered
-- nor discarded. With a tenant, only the jobs of its endpoints count.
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
