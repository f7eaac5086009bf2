-- Returns the id range that a resend of the tenant's jobs created at or after `since` has to scan: the ids above
-- `after`, up to `last_id`. Either is 0 if there is no such job.
--
-- `created_at` cannot provide `after`, because it is the start of the producer's transaction, which may insert the job
-- much later. But if any job was delivered before `since`, all lower ids were also assigned before `since`. The
-- 1-minute margin allows for clock adjustments.
--
-- locks   none.
-- index   job_finished; job_tenant, which the row comparison forces.
SELECT (SELECT coalesce(max(f.id) FILTER (WHERE f.status = 'done'), 0)
          FROM (SELECT j.id, j.status
                  FROM outbox.job j
                 WHERE j.status IN ('done', 'discarded') AND j.finished_at < %(since)s::timestamptz - interval '1 min'
                 ORDER BY j.finished_at DESC
                 LIMIT %(batch_size)s) f) AS after,
       coalesce((SELECT j.id
                   FROM outbox.job j
                  WHERE (j.tenant, j.id) <= (%(tenant)s::text, 9223372036854775807) AND j.tenant >= %(tenant)s::text
                  ORDER BY j.tenant DESC, j.id DESC
                  LIMIT 1), 0) AS last_id
