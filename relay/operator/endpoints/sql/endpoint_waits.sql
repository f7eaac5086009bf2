-- What a retry would end at an endpoint of a tenant: whether jobs wait for their `backoff`, and whether they wait for
-- its next `probe`. A job whose early try is due still waits for its planned attempt. No index contains that time, so the
-- last `batch_size` retries of each priority are examined.
--
-- locks   none.
-- index   endpoint_pkey or endpoint_slot; job_due, from the end of each range of retries.
SELECT ((SELECT max(greatest(r.run_at, r.planned_at))
           FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
          CROSS JOIN LATERAL (
                SELECT j.run_at, j.planned_at
                  FROM outbox.job j
                 WHERE j.status = 'pending' AND j.destination = e.name
                   AND j.priority = p.priority AND (j.attempts > 0) = true
                 ORDER BY j.run_at DESC, j.id DESC
                 LIMIT %(batch_size)s
                ) r) > now()) IS TRUE AS backoff,
       (e.probe_at > now() AND outbox.first_run_at(e.name) IS NOT NULL) IS TRUE AS probe
  FROM outbox.endpoint e
 WHERE e.name = %(name)s AND e.tenant = %(tenant)s
