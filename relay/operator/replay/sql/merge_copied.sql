-- Records that a merge has copied the jobs up to an id, except `lacking` of them. Without an id no job was left, and
-- its phase `move` begins.
--
-- locks   the backfill's row, after merge_lock.sql.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET copied_up_to = coalesce(%(up_to)s::bigint, b.copied_up_to),
       lacking = b.lacking + %(lacking)s::bigint,
       phase = CASE WHEN %(up_to)s::bigint IS NULL THEN 'move' ELSE b.phase END
 WHERE b.destination = %(destination)s
