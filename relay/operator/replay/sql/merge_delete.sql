-- Deletes an aborted merge whose copies are gone, so that another one can begin. Returns what backfill_end.sql returns.
--
-- locks   the backfill's row, after destination_lock.sql.
-- index   backfill_pkey.
DELETE FROM outbox.backfill b
 WHERE b.destination = %(destination)s AND b.phase = 'undo'
RETURNING CASE WHEN coalesce(b.pause_until > now(), true) THEN b.pause_why END, b.pause_until
