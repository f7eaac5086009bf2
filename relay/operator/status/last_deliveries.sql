-- Returns when each of the `destinations` last had a successful delivery. `ep.*` stands for all endpoints.
--
-- Finished jobs are not indexed by destination, so two sources are combined:
--
-- - `exact_s` is the age of the destination's newest delivery among the newest 1,000 finished jobs of the last 2 hours.
-- - outbox.traffic covers older deliveries, and jobs that are deleted immediately. `step_age_s` is the age of the
--   newest time bucket with a delivery, and `step_s` is that bucket's length. Only the newest 5,000 hourly rows are
--   read, which cover the last `covered_s` seconds.
--
-- `last_minute` is the number of deliveries in the last complete minute.
--
-- locks   none.
-- index   job_finished and traffic_pkey, backwards from their ends.
-- order   none.
WITH exact AS MATERIALIZED (
    SELECT CASE WHEN starts_with(f.destination, 'ep.') THEN 'ep.*' ELSE f.destination END AS name,
           max(f.finished_at) AS at
      FROM (SELECT j.destination, j.finished_at, j.status
              FROM outbox.job j
             WHERE j.status IN ('done', 'discarded') AND j.finished_at > now() - interval '2 h'
             ORDER BY j.finished_at DESC
             LIMIT 1000) f
     WHERE f.status = 'done'
     GROUP BY 1
),
minutes AS MATERIALIZED (
    SELECT t.destination AS name, max(t.at) AS at,
           sum(t.delivered) FILTER (WHERE t.at = date_trunc('minute', now(), 'UTC') - interval '1 min') AS last_minute
      FROM outbox.traffic t
     WHERE t.step = 'minute' AND t.at > now() - interval '1 h' AND t.delivered > 0
     GROUP BY t.destination
),
hours AS MATERIALIZED (
    SELECT h.destination AS name, max(h.at) FILTER (WHERE h.delivered > 0) AS at,
           min(h.at) AS first_at, count(*) AS steps
      FROM (SELECT t.destination, t.at, t.delivered
              FROM outbox.traffic t
             WHERE t.step = 'hour'
             ORDER BY t.at DESC
             LIMIT 5000) h
     GROUP BY h.destination
)
SELECT n.name, extract(epoch FROM now() - e.at)::float8 AS exact_s,
       extract(epoch FROM now() - coalesce(m.at, h.at))::float8 AS step_age_s,
       CASE WHEN m.at IS NULL THEN 3600 ELSE 60 END AS step_s, coalesce(m.last_minute, 0)::bigint AS last_minute,
       (SELECT extract(epoch FROM CASE WHEN sum(k.steps) = 5000
                                       THEN greatest(now() - min(k.first_at) - interval '1 h', interval '1 h')
                                       ELSE interval '7 d' END)::float8
          FROM hours k) AS covered_s
  FROM unnest(%(destinations)s::text[]) AS n (name)
  LEFT JOIN exact e ON e.name = n.name
  LEFT JOIN minutes m ON m.name = n.name
  LEFT JOIN hours h ON h.name = n.name
