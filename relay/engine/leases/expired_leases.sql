-- Claims with an expired lease whose row is not locked, at most `limit` of each destination. If no job is running at
-- all, one row of nulls. The destination `ep.` stands for all endpoints.
--
-- The sweep must see such a claim twice before it reclaims the job; see reclaim.sql.
--
-- locks   SKIP LOCKED, only to leave out locked rows. The locks end with this statement's transaction.
-- index   job_running, in full: it has only the jobs in flight. It is read once, since it also has a dead entry for
--         every job that was delivered while vacuum is held back. Then job_pkey for each expired lease.
WITH running AS MATERIALIZED (
    SELECT j.destination, array_agg(j.id) FILTER (WHERE j.locked_until < now()) AS expired_ids
      FROM outbox.job j
     WHERE j.status = 'running'
     GROUP BY j.destination
)
SELECT j.id, j.claims, j.locked_by
  FROM running r
 CROSS JOIN LATERAL (
       -- Only a running job has a `locked_until`.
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
