-- Reads the stored health of the destinations in `names`, for health_decision.py. The other arrays are parallel, with
-- one element per failed attempt. All returned times are in seconds relative to now.
--
-- `firsts_s` contains one value per failed attempt of the destination, in array order: when the job first failed in the
-- same way, since its first attempt or redrive. The value is null if no such failure is stored.
--
-- `blocking` lists the failed jobs whose lane (the ordered jobs of one entity) has at least two jobs that are newer
-- than the last delivery. `bad_jobs` lists the poison jobs that have failed since the last delivery.
--
-- If the clock was set back, the last delivery can be in the future. It is then treated as unknown, because otherwise
-- every failure would appear to precede it and be ignored.
--
-- locks   none.
-- index   last_delivery_pkey; destination_pkey; attempt_pkey, with at most 50 rows per job; job_pkey;
--         job_lane, scanned backward from the end of each lane.
-- order   none.
WITH failed AS MATERIALIZED (
    SELECT f.name, array_agg(date_part('epoch', first.failed_at - now()) ORDER BY f.ordinal) AS firsts_s,
           array_agg(f.job_id) FILTER (WHERE newest.came_at <= now() AND newest.came_at > newest.sent_at) AS blocking
      FROM unnest(%(failed_names)s::text[], %(job_ids)s::bigint[], %(error_classes)s::text[], %(statuses)s::integer[],
                  %(have_retry_after)s::boolean[])
           WITH ORDINALITY AS f (name, job_id, error_class, status, has_retry_after, ordinal)
     CROSS JOIN LATERAL (
           SELECT min(a.failed_at) AS failed_at
             FROM (SELECT k.claim, k.failed_at, k.error_class, k.status, k.retry_after_s,
                          max(k.claim) FILTER (WHERE k.attempt = 1) OVER () AS first_claim
                     FROM outbox.attempt k
                    WHERE k.job_id = f.job_id) a
            WHERE a.claim >= coalesce(a.first_claim, 0) AND a.error_class = f.error_class
              AND a.status IS NOT DISTINCT FROM f.status AND (a.retry_after_s IS NOT NULL) = f.has_retry_after
           ) first
      LEFT JOIN LATERAL (
           SELECT coalesce(n.scheduled_at, n.created_at) AS came_at,
                  (SELECT l.sent_at FROM outbox.last_delivery l WHERE l.destination = f.name) AS sent_at
             FROM (SELECT k.entity_key FROM outbox.job k WHERE k.id = f.job_id LIMIT 1) j
            CROSS JOIN LATERAL (
                  SELECT k.scheduled_at, k.created_at
                    FROM outbox.job k
                   WHERE k.holds_lane AND k.destination = f.name AND k.entity_key BETWEEN j.entity_key AND j.entity_key
                   ORDER BY k.destination DESC, k.entity_key DESC, k.id DESC
                   LIMIT 1 OFFSET 1
                  ) n
           ) newest ON true
     GROUP BY f.name
)
SELECT name, coalesce(f.firsts_s, '{}') AS firsts_s, coalesce(l.bad_jobs, '{}') AS bad_jobs,
       coalesce(f.blocking, '{}') AS blocking,
       coalesce(date_part('epoch', l.sent_at - now()), '-infinity') AS delivered_s,
       coalesce(date_part('epoch', d.failing_since - now()), 'infinity') AS failing_s
  FROM unnest(%(names)s::text[]) AS n (name)
  -- FULL JOIN rules out a nested loop, which would take quadratic time when thousands of destinations fail.
  FULL JOIN failed f USING (name)
  LEFT JOIN LATERAL (SELECT k.failing_since FROM outbox.destination k WHERE k.name = n.name LIMIT 1) d ON true
  LEFT JOIN LATERAL (SELECT k.sent_at, k.bad_jobs
                       FROM outbox.last_delivery k
                      WHERE k.destination = n.name AND k.sent_at <= clock_timestamp()
                      LIMIT 1) l ON true
