-- Returns the saved flow control state of failing destinations, so that an `--until-idle` run can continue where the
-- previous run ended. The state comes from the rows of live and dead replicas (save_state.sql), and from the
-- destinations that are marked as failing in this database. The columns after `name` are the fields of `FlowState`.
--
-- A destination starts with a half-open circuit breaker if any replica's breaker was not closed, or if it is marked as
-- failing but has no saved failure count. `failures` is the most recently saved number of consecutive failed attempts.
-- `probes` and `window` (the concurrency limit) are the values at the end of the last run.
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
