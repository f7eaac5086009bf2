-- Returns the jobs in `ids` that are due and are waiting only for their endpoint's next probe, a request that tests
-- whether a failing endpoint has recovered.
--
-- locks   none.
-- index   job_pkey; endpoint_pkey. IS TRUE keeps job_due out of the plan.
SELECT j.id, j.destination, j.entity_key, e.probe_at
  FROM outbox.job j
 CROSS JOIN LATERAL (
       SELECT k.probe_at
         FROM outbox.endpoint k
        WHERE k.name = j.destination AND (k.probe_at > now() AND k.state = 'active' AND k.fault IS NULL) IS TRUE
        LIMIT 1
       ) e
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'pending' AND j.run_at <= now()) IS TRUE
