-- Ends a backfill. Unless it had ended or was aborted, returns the reason and the end of the pause that it kept and
-- that still holds. Then pause_restore.sql follows in the same transaction, or without such a pause resume.sql.
--
-- locks   the backfill's row, after destination_lock.sql.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET ended_at = now(), pause_why = CASE WHEN coalesce(b.pause_until > now(), true) THEN b.pause_why END
 WHERE b.destination = %(destination)s AND b.ended_at IS NULL AND b.aborted_at IS NULL
RETURNING b.pause_why, b.pause_until
