-- Marks a backfill as finished. Returns no row if it was already finished or aborted.
--
-- If an operator paused the destination before or during the backfill and that pause has not expired, returns its
-- reason and end time, and the caller runs pause_restore.sql in the same transaction. Otherwise, the reason is null and
-- the caller runs resume.sql.
--
-- locks   the backfill's row, after destination_lock.sql.
-- index   backfill_pkey; backfill_erasure_pkey; lane_start_pkey.
WITH erasures AS (
    DELETE FROM outbox.backfill_erasure e WHERE e.destination = %(destination)s
),
-- A copy can precede the cached start of its lane.
lane_starts AS (
    DELETE FROM outbox.lane_start s WHERE s.destination = %(destination)s
)
UPDATE outbox.backfill b
   SET ended_at = now(), pause_why = CASE WHEN coalesce(b.pause_until > now(), true) THEN b.pause_why END
 WHERE b.destination = %(destination)s AND b.ended_at IS NULL AND b.aborted_at IS NULL
RETURNING b.pause_why, b.pause_until
