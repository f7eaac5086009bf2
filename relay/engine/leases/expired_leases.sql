-- Returns the fencing tokens of expired leases, up to `limit` per destination, skipping locked rows. Returns a single
-- row of nulls if no job is running at all. In `destinations`, the name `ep.` matches all endpoints.
--
-- The sweep reclaims a job (reclaim.sql) only after finding the same expired lease twice.
--
-- locks   FOR UPDATE SKIP LOCKED, only to filter out locked rows. The transaction ends after this statement.
-- index   A full scan of job_running, then job_pkey per expired lease. job_running normally contains only the jobs in
--         flight. While vacuum is blocked, it also has a dead entry per delivered job, so it is scanned only once.
WITH running AS MATERIALIZED (
    SELECT j.destination, array_agg(j.id) FILTER (WHERE j.locked_until < now()) AS expired_ids
      FROM outbox.job j
     WHERE j.status = 'running'
     GROUP BY j.destination
)
SELECT j.id, j.claims, j.locked_by
  FROM running r
 CROSS JOIN LATERAL (
       -- No status check is needed, because only running jobs have a `locked_until`.
       SELECT k.id, k.claims, k.locked_by
         FROM outbox.job k
        WHERE k.id = ANY (r.expired_ids) AND k.locked_until < now()
        LIMIT %(limit)s
          FOR UPDATE SKIP LOCKED
       ) j
 WHERE CASE WHEN starts_with(r.destination, 'ep.') THEN 'ep.' ELSE r.destination END = ANY (%(destinations)s::text[])
 UNION ALL
SELECT NULL, NULL, NULL
 WHERE NOT EXISTS (SELECT FROM running)
