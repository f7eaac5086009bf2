-- Locks a backfill merge if it is in `phase`. Returns the range that remains to be copied: the last position already
-- copied, and the last id below the reserved range.
--
-- locks   the backfill's row, which serializes concurrent runs.
-- index   backfill_pkey.
SELECT b.copied_up_to, b.next_id - 1
  FROM outbox.backfill b
 WHERE b.destination = %(destination)s AND b.phase = %(phase)s AND b.ended_at IS NULL
   FOR UPDATE
