-- Records that a backfill merge has copied the jobs up to the position `up_to`. `lacking` is the number of jobs in this
-- batch that were not copied because the source had discarded them. A null `up_to` means that copying is complete, and starts
-- the `move` phase.
--
-- locks   the backfill's row, after merge_lock.sql.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET copied_up_to = coalesce(%(up_to)s::bigint, b.copied_up_to),
       lacking = b.lacking + %(lacking)s::bigint,
       phase = CASE WHEN %(up_to)s::bigint IS NULL THEN 'move' ELSE b.phase END
 WHERE b.destination = %(destination)s
