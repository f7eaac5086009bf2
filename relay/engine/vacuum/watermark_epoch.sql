-- Returns the database's time and the watermark epoch (`era`): a string that changes whenever jobs may have appeared
-- before a saved watermark, and so invalidates it. The epoch consists of:
--
-- - The server's start time and statistics reset time, because a failover or crash can undo claims and outcomes. A
--   failover changes the start time, and a crash resets the statistics.
-- - The sum of the newest ids in outbox.operation, because an operator action can requeue old jobs. The maximum id
--   would not be enough, because operations can commit out of order.
-- - The time of the last deletion from outbox.operation, which could otherwise hide an operation.
--
-- The epoch is null during a replay or backfill, which keeps changing jobs after its operation is recorded.
--
-- transactions.sql runs next, and needs a list of sessions that is newer than the watermark's position.
-- pg_stat_clear_snapshot() discards any list that this transaction has cached.
--
-- locks   none.
-- index   operation_pkey; replay_running.
SELECT extract(epoch FROM now())::float8 AS at_s,
       CASE WHEN NOT EXISTS (SELECT FROM outbox.replay r WHERE r.ended_at IS NULL)
             AND NOT EXISTS (SELECT FROM outbox.backfill b WHERE b.ended_at IS NULL)
            THEN concat_ws(' ',
                           extract(epoch FROM pg_postmaster_start_time()),
                           (SELECT extract(epoch FROM s.stats_reset) FROM pg_stat_bgwriter s),
                           (SELECT sum(n.id) FROM (SELECT o.id FROM outbox.operation o ORDER BY o.id DESC LIMIT 100) n),
                           (SELECT d.last_value FROM outbox.log_deleted_at d))
       END AS era
  FROM pg_stat_clear_snapshot()
