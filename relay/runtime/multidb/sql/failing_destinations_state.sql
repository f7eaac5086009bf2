-- What is known of failing destinations, for a run that starts without any memory: the rows of replicas, alive or not
-- (save_state.sql), and the destinations whose last attempts in this database have failed. The columns after the name
-- are those of `FlowState`.
--
-- A destination begins with a probe if a replica's breaker was not closed, or if nothing but its failure is known.
-- `failures` are the failed attempts in a row that the latest replica has counted. `probes` and `window` are those with
-- which the last run has ended.
--
-- locks   none.
-- index   none: outbox.replica and the registry are scanned, once in a run.
-- order   none; a destination may have several rows.
SELECT s.key AS name, 'half_open' AS breaker, 0 AS failures, 0 AS probes, s.value ->> 'breaker' <> 'held' AS has_opened,
       NULL::integer AS "window"
  FROM outbox.replica r
 CROSS JOIN LATERAL jsonb_each(r.state) s
 WHERE s.value ? 'breaker'
 UNION ALL
SELECT d.name, CASE WHEN f.failures IS NULL THEN 'half_open' ELSE 'closed' END, coalesce(f.failures, 0), 0,
       f.failures IS NULL, NULL
  FROM outbox.destination d
  LEFT JOIN LATERAL (
       SELECT (r.state -> d.name ->> 'failures')::integer AS failures
         FROM outbox.replica r
        WHERE r.state -> d.name ? 'failures'
        ORDER BY r.seen_at DESC
        LIMIT 1
       ) f ON true
 WHERE d.failing OR d.failing_since IS NOT NULL
 UNION ALL
SELECT s.key, 'closed', 0, coalesce((s.value ->> 'probes')::integer, 0), false, (s.value ->> 'window')::integer
  FROM (SELECT r.state FROM outbox.replica r ORDER BY r.seen_at DESC LIMIT 1) latest
 CROSS JOIN LATERAL jsonb_each(latest.state) s
 WHERE s.value ?| '{probes,window}'
