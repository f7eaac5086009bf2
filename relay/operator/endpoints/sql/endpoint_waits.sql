-- Returns two flags for an endpoint. `backoff` means that jobs are waiting for their next retry. `probe` means that
-- jobs are waiting for the next test request to the failing endpoint. A manual retry ends both waits.
--
-- A job is in backoff until planned_at, even if an early try (an extra, uncounted retry) is already due. That column is
-- not indexed, so only the `batch_size` retries with the latest run_at are examined for each priority.
--
-- locks   none.
-- index   endpoint_pkey or endpoint_slot; job_due, scanned backward over each priority's retries.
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
