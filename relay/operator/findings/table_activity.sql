-- Returns one row about recent activity that may explain the dead rows or large indexes found by table_state.sql.
--
-- A "change" is an attempt or a discarded job, each of which leaves at least one dead row. `old_changes` counts the
-- changes made after `vacuumed_at` and more than an hour ago, and is 0 if `vacuumed_at` is NULL.
--
-- pg_stat_progress_vacuum hides which table another user's vacuum is processing, so the table is identified by the
-- vacuum's lock. The lock alone is not enough, because REINDEX CONCURRENTLY takes the same lock.
--
-- locks   none.
-- index   traffic_pkey, for the hourly rows of the last 8 days.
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
