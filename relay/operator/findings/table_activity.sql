-- One row with what may explain the dead rows or the large indexes that table_state.sql has found.
--
-- A change is an attempt or a discarded job, and leaves a dead row at least. `old_changes` were made after
-- `vacuumed_at` and over an hour ago; there are none if that time is NULL. pg_stat_progress_vacuum hides the table of
-- another user's vacuum, so a running vacuum is recognised by its lock. REINDEX CONCURRENTLY takes the same lock, but
-- is no vacuum.
--
-- locks   none.
-- index   traffic_pkey, for the hours of the last 8 days.
SELECT coalesce(max(h.changes), 0) AS busiest_hour,
       coalesce(sum(h.changes) FILTER (WHERE h.at >= %(vacuumed_at)s::timestamptz AND h.at <= now() - interval '2 h'),
                0)::bigint AS old_changes,
       EXISTS (SELECT
                 FROM pg_stat_progress_vacuum v
                 JOIN pg_locks l ON l.pid = v.pid
                WHERE v.datname = current_database() AND l.relation = 'outbox.job'::regclass AND l.granted
                  AND l.mode = 'ShareUpdateExclusiveLock') AS vacuum_runs
  FROM (SELECT t.at, sum(t.delivered::bigint + t.failed + t.expired + t.superseded + t.filtered)::bigint AS changes
          FROM outbox.traffic t
         WHERE t.step = 'hour' AND t.at > now() - interval '8 d'
         GROUP BY t.at) h
