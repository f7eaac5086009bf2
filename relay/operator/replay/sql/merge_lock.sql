-- Locks a merge that is in this phase. Returns the id up to which it has copied, and the last id before the reserved
-- ones.
--
-- locks   the backfill's row, so two processes take turns.
-- index   backfill_pkey.
SELECT b.copied_up_to, b.next_id - 1
  FROM outbox.backfill b
 WHERE b.destination = %(destination)s AND b.phase = %(phase)s AND b.ended_at IS NULL
   FOR UPDATE
