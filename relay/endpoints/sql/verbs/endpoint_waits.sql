-- What a retry would end at an endpoint of a tenant: whether jobs wait for their `backoff`, and whether they wait for
-- its next `probe`.
--
-- locks   none.
-- index   endpoint_pkey or endpoint_slot; job_due, from the end of each range of retries.
SELECT ((SELECT max(r.run_at)
           FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
          CROSS JOIN LATERAL (
                SELECT j.run_at
                  FROM outbox.job j
                 WHERE j.status = 'pending' AND j.destination = e.name
                   AND j.priority = p.priority AND (j.attempts > 0) = true
                 ORDER BY j.run_at DESC, j.id DESC
                 LIMIT 1
                ) r) > now()) IS TRUE AS backoff,
       (e.probe_at > now() AND outbox.first_run_at(e.name) IS NOT NULL) IS TRUE AS probe
  FROM outbox.endpoint e
 WHERE e.name = %(name)s AND e.tenant = %(tenant)s
