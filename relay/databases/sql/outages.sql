-- What is known of failing destinations, for a run that starts without any memory: the rows of replicas, alive or not
-- (leave_state.sql), and the destinations whose last attempts in this database have failed.
--
-- `failures` are the failed attempts in a row that the latest replica has counted; null if it had opened the breaker,
-- or if nothing but the failure is known. `wait_s` is what remains of a Retry-After, and `age_s` says when that began.
-- Both are null without one, and for one that an operator has ended. `narrowed` is the window with which the last run
-- has ended, if it was not the full one.
--
-- locks   none.
-- index   none: outbox.replica and the registry are scanned, once in a run.
-- order   none; a destination may have several rows.
SELECT s.key AS name, NULL::integer AS failures, w.wait_s, w.age_s, NULL::integer AS narrowed
  FROM outbox.replica r
 CROSS JOIN LATERAL jsonb_each(r.state) s
  LEFT JOIN LATERAL (
       SELECT (s.value ->> 'until')::float8 - date_part('epoch', now()) AS wait_s,
              date_part('epoch', now()) - (s.value ->> 'since')::float8 AS age_s
        WHERE s.value ->> 'breaker' = 'held'
          AND NOT EXISTS (SELECT
                            FROM outbox.destination d
                           WHERE d.name = s.key AND date_part('epoch', d.resumed_at) > (s.value ->> 'since')::float8)
       ) w ON true
 WHERE s.value ? 'breaker'
 UNION ALL
SELECT d.name,
       (SELECT (r.state -> d.name ->> 'failures')::integer
          FROM outbox.replica r
         WHERE r.state -> d.name ? 'failures'
         ORDER BY r.seen_at DESC
         LIMIT 1),
       NULL, NULL, NULL
  FROM outbox.destination d
 WHERE d.failing OR d.failing_since IS NOT NULL
 UNION ALL
SELECT s.key, 0, NULL, NULL, (s.value ->> 'window')::integer
  FROM (SELECT r.state FROM outbox.replica r ORDER BY r.seen_at DESC LIMIT 1) latest
 CROSS JOIN LATERAL jsonb_each(latest.state) s
 WHERE s.value ? 'window'
