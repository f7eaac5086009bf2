-- Returns up to `limit` failed jobs of an endpoint that block later jobs of their entity: dead jobs first, then jobs
-- that are waiting for a retry. Scans at most `batch_size` dead jobs, and the `batch_size` earliest retries of each
-- priority.
--
-- locks   none.
-- index   job_standing, job_due. BETWEEN stops the planner from choosing job_pkey; see claim.sql.
-- order   dead jobs by id, then retries by priority and due time.
SELECT h.id
  FROM ((SELECT j.id, j.entity_key
           FROM outbox.job j
          WHERE j.status = 'dead' AND j.holds_lane AND j.destination BETWEEN %(name)s::text AND %(name)s::text
          ORDER BY j.destination, j.id
          LIMIT %(batch_size)s)
        UNION ALL
        SELECT r.id, r.entity_key
          FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
         CROSS JOIN LATERAL (
               SELECT j.id, j.entity_key
                 FROM outbox.job j
                WHERE j.status = 'pending' AND j.destination = %(name)s::text
                  AND j.priority = p.priority AND (j.attempts > 0) = true
                ORDER BY j.run_at, j.id
                LIMIT %(batch_size)s
               ) r) h
 WHERE h.entity_key IS NOT NULL
 LIMIT %(limit)s
