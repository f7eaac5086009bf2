-- Previews one batch of a replay that has no limit. Returns the columns of replay_scan.sql, but as subtotals per topic.
-- Without a limit, the jobs need not be stored and sorted, which costs about as much as reading them.
--
-- locks   none.
-- index   job_finished, or job_pkey for `ids`.
-- order   none.
WITH subtotal AS (
    SELECT %(destination)s::text AS destination, CASE WHEN s.is_selected THEN s.topic END AS topic, s.routed,
           count(*) AS jobs, count(*) FILTER (WHERE s.past_expiry) AS past_expiry,
           min(s.finished_at) AS first_at, max(s.finished_at) AS last_at,
           array_agg(s.entity) FILTER (WHERE s.is_selected AND s.entity <> '') AS entity_keys,
           array_agg(s.id) FILTER (WHERE s.is_selected AND s.entity <> '') AS ids,
           array_agg(s.position) FILTER (WHERE s.is_selected AND s.entity <> '') AS positions,
           array_agg(s.entity) FILTER (WHERE s.is_doubtful AND s.is_selected) AS doubtful_keys
      FROM (\ir scanned_jobs.sql) s
     GROUP BY 2, 3
)
SELECT t.jobs AS scanned, t.last_at AS scanned_up_to, coalesce(m.jobs, 0) AS jobs,
       coalesce(m.past_expiry, 0) AS past_expiry, m.first_at, m.last_at,
       CASE WHEN NOT t.is_subscribed THEN t.jobs ELSE 0 END AS unsubscribed,
       m.entity_keys, m.ids, m.positions, m.doubtful_keys
  FROM (SELECT k.*, CASE WHEN k.topic IS NOT NULL THEN (\ir is_subscribed.sql) IS NOT FALSE END AS is_subscribed
          FROM subtotal k
        OFFSET 0) t
  LEFT JOIN LATERAL (SELECT t.* WHERE t.is_subscribed) m ON true
