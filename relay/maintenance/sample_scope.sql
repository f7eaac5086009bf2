-- Returns several values that the gauge sampler needs, in one statement to save round trips:
--   * the number of registered destinations;
--   * `compared`: whether any live replica has configuration fingerprints for fingerprints.sql to compare;
--   * the timer gauges, with the count capped at `cap`;
--   * the age of the oldest change that a query capture has not handled;
--   * the columns that determine whether an incident check is needed.
--
-- The check for broken captures scans pg_trigger. It therefore runs only in the first sample of each minute, and only
-- if incident events have a subscriber and a table has ever been captured. The check for unapplied captures
-- uses the catalog's indexes.
--
-- locks   none.
-- index   destination_pkey; replica_pkey; timer_due, timer_failed and capture_note_age, each from its start; one row of
--         outbox.unlisted_topic. outbox.query_capture is scanned.
SELECT (SELECT count(*) FROM outbox.destination)::integer AS registered,
       EXISTS (SELECT
                 FROM outbox.replica r
                WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
                  AND r.fingerprints <> '{}') AS compared,
       (SELECT date_part('epoch', now() - t.run_at)
          FROM outbox.timer t
         WHERE t.failed_at IS NULL AND t.run_at <= now()
         ORDER BY t.run_at
         LIMIT 1) AS timer_late_s,
       (SELECT count(*)
          FROM (SELECT FROM outbox.timer t WHERE t.failed_at IS NOT NULL ORDER BY t.failed_at LIMIT %(cap)s) f
       ) AS timers_set_aside,
       (SELECT greatest(date_part('epoch', now() - min(n.noted_at)), 0)
          FROM outbox.query_capture c
         CROSS JOIN LATERAL (SELECT o.noted_at FROM outbox.capture_note o WHERE o.capture = c.name ORDER BY o.noted_at LIMIT 1) n
         WHERE c.removed_at IS NULL) AS capture_lag_s,
       e.subscribed,
       i.next_check_at IS NOT NULL AS has_next_check,
       (i.next_check_at <= now()) IS TRUE AS incidents_due,
       coalesce(abs(date_part('epoch', now() - i.checked_at)), 'infinity') AS incidents_age_s,
       EXISTS (SELECT FROM outbox.unlisted_topic) AS has_unlisted,
       CASE WHEN e.subscribed AND to_regnamespace('outbox_capture') IS NOT NULL
             AND NOT EXISTS (SELECT
                               FROM outbox.sample s
                              WHERE date_trunc('minute', s.taken_at) = date_trunc('minute', now()))
            THEN \ir any_capture_broken.sql
            ELSE false
       END OR e.subscribed AND \ir any_capture_unapplied.sql
           AS has_broken_capture
  FROM (SELECT \ir incident_subscribed.sql
               AS subscribed
        OFFSET 0) e
  LEFT JOIN outbox.incident_state i ON true
