-- Returns every backfill and its progress. `cut` is true once the cutoff id is set. `phase` is null unless the
-- destination was already registered (a merge).
--
-- locks   none.
-- index   none: one row for each destination that was backfilled.
SELECT b.destination, b.source, b.registered_at IS NOT NULL AS registered, b.cut_id IS NOT NULL AS cut,
       b.copied, b.ended_at IS NOT NULL AS ended, b.aborted_at IS NOT NULL AS aborted, b.phase, b.late, b.since,
       b.pause_why, b.lacking, b.topic
  FROM outbox.backfill b
 ORDER BY b.destination
