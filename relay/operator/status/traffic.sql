-- Returns the traffic in each of the last `steps` time buckets, where `step` is `minute` or `hour`. If `destination` is
-- null, the numbers are summed over all destinations.
--
-- `sampled` is false for a bucket whose backlog was never measured: the bucket has no row, or it began after the latest
-- sample. A row alone proves nothing, because replicas record their attempts before the backlog is sampled.
--
-- locks   none.
-- index   traffic_pkey: one lookup per bucket, or one range scan, which the lower bound on `at` limits to the period.
--         outbox.sample has at most one row.
-- order   time.
WITH period AS NOT MATERIALIZED (
    SELECT k.*
      FROM outbox.traffic k
     WHERE k.step = %(step)s::text
       AND k.at >= date_trunc(%(step)s, now(), 'UTC') - (%(steps)s - 1) * ('1 ' || %(step)s)::interval
)
SELECT s.at, coalesce(sum(t.delivered), 0)::integer AS delivered, coalesce(sum(t.failed), 0)::integer AS failed,
       coalesce(sum(t.backlog), 0)::integer AS backlog, coalesce(sum(t.dead), 0)::integer AS dead,
       ARRAY[sum(t.durations[1]), sum(t.durations[2]), sum(t.durations[3]), sum(t.durations[4]), sum(t.durations[5]),
             sum(t.durations[6]), sum(t.durations[7]), sum(t.durations[8]), sum(t.durations[9]), sum(t.durations[10]),
             sum(t.durations[11]), sum(t.durations[12]), sum(t.durations[13]), sum(t.durations[14])]::integer[]
       AS durations,
       bool_or(t.capped) IS TRUE AS capped,
       (sum(t.backlog + t.dead) > 0
        OR (count(t.at) > 0 AND s.at <= (SELECT max(l.taken_at) FROM outbox.sample l))) IS TRUE AS sampled
  FROM generate_series(date_trunc(%(step)s, now(), 'UTC') - (%(steps)s - 1) * ('1 ' || %(step)s)::interval,
                       date_trunc(%(step)s, now(), 'UTC'), ('1 ' || %(step)s)::interval) AS s (at)
  -- With OR instead of UNION ALL, a generic plan would read every destination's rows even if only one is selected.
  LEFT JOIN (SELECT p.* FROM period p WHERE %(destination)s::text IS NULL
              UNION ALL
             SELECT p.* FROM period p WHERE p.destination = %(destination)s::text) t ON t.at = s.at
 GROUP BY s.at
 ORDER BY s.at
