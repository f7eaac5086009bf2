-- Deletes an aborted backfill merge after its copies have been removed, so that a new backfill can start. Like
-- backfill_end.sql, returns the reason and end time of any operator's pause that must be restored.
--
-- locks   the backfill's row, after destination_lock.sql.
-- index   backfill_pkey.
DELETE FROM outbox.backfill b
 WHERE b.destination = %(destination)s AND b.phase = 'undo'
RETURNING CASE WHEN coalesce(b.pause_until > now(), true) THEN b.pause_why END, b.pause_until
