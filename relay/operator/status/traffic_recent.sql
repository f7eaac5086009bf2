-- Returns each destination's attempts and discards in two windows, the last 5 and the last 60 minutes, with one row per
-- destination and window. Windows without activity are omitted.
--
-- locks   none.
-- index   traffic_pkey.
-- order   none.
SELECT t.destination, w.minutes, sum(t.delivered)::integer AS delivered, sum(t.failed)::integer AS failed,
       ARRAY[sum(t.durations[1]), sum(t.durations[2]), sum(t.durations[3]), sum(t.durations[4]), sum(t.durations[5]),
             sum(t.durations[6]), sum(t.durations[7]), sum(t.durations[8]), sum(t.durations[9]), sum(t.durations[10]),
             sum(t.durations[11]), sum(t.durations[12]), sum(t.durations[13]), sum(t.durations[14])]::integer[]
       AS durations,
       sum(t.expired) AS expired, sum(t.superseded) AS superseded, sum(t.filtered) AS filtered
  FROM unnest('{5,60}'::integer[]) AS w (minutes)
  JOIN outbox.traffic t ON t.step = 'minute' AND t.at > now() - w.minutes * interval '1 min'
 GROUP BY t.destination, w.minutes
HAVING sum(t.delivered + t.failed + t.expired + t.superseded + t.filtered) > 0
