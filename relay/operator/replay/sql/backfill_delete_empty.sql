-- Deletes the record of a backfill that ended without a copy, so that one with a wider selection can begin.
--
-- locks   the backfill's row.
-- index   backfill_pkey.
DELETE FROM outbox.backfill b WHERE b.destination = %(destination)s AND b.ended_at IS NOT NULL AND b.copied = 0
