-- Returns the earlier deliveries of jobs that were resent: the newest `limit` deliveries for each job in `ids`.
--
-- locks   none.
-- index   delivery_pkey.
-- order   job, then time.
SELECT d.job_id, d.delivered_at, d.attempt, d.status, d.duration_s
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT k.* FROM outbox.delivery k WHERE k.job_id = i.id ORDER BY k.delivered_at DESC LIMIT %(limit)s
       ) d
 ORDER BY d.job_id, d.delivered_at
