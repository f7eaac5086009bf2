-- The database's time, and the era: a text that changes whenever jobs may have appeared behind a mark.
--
-- A crash or a failover can undo claims and settles. A crash resets the statistics, and a failover brings a server with
-- another start time. An operation can return old jobs to the queue. Operations may commit out of order, so the era has
-- the sum of the newest ids, and not the highest. A replay or a backfill goes on after its operation, so the era is
-- null meanwhile.
--
-- transactions.sql follows. It needs a list of sessions that is newer than the mark's position, so the list that this
-- transaction may have read is dropped.
--
-- locks   none.
-- index   operation_pkey; replay_running.
SELECT extract(epoch FROM now())::float8 AS at_s,
       CASE WHEN NOT EXISTS (SELECT FROM outbox.replay r WHERE r.ended_at IS NULL)
             AND NOT EXISTS (SELECT FROM outbox.backfill b WHERE b.ended_at IS NULL)
            THEN concat_ws(' ',
                           extract(epoch FROM pg_postmaster_start_time()),
                           (SELECT extract(epoch FROM s.stats_reset) FROM pg_stat_bgwriter s),
                           (SELECT sum(n.id) FROM (SELECT o.id FROM outbox.operation o ORDER BY o.id DESC LIMIT 100) n))
       END AS era
  FROM pg_stat_clear_snapshot()
