-- Returns the newest `limit` failed requests and the newest `limit` earlier deliveries for each job in `ids`. `claim`
-- is null for a delivery.
--
-- locks   none.
-- index   attempt_pkey; delivery_pkey.
-- order   job, then time.
SELECT i.id AS job_id, r.claim, r.attempt, r.status, r.error, r.error_class, r.ended_at,
       r.ended_at - coalesce(r.duration_s, 0) * interval '1 s' AS began_at
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       (SELECT a.claim, a.attempt, a.status, a.detail AS error, a.error_class, a.failed_at AS ended_at, a.duration_s
          FROM outbox.attempt a
         WHERE a.job_id = i.id
         ORDER BY a.claim DESC
         LIMIT %(limit)s)
        UNION ALL
       (SELECT NULL, d.attempt, d.status, NULL, NULL, d.delivered_at, d.duration_s
          FROM outbox.delivery d
         WHERE d.job_id = i.id
         ORDER BY d.delivered_at DESC
         LIMIT %(limit)s)) r
 ORDER BY i.id, r.ended_at, r.claim
