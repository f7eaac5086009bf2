-- Deletes the record of a finished backfill that copied nothing, so that it can be run again with wider filters.
--
-- locks   the backfill's row.
-- index   backfill_pkey.
DELETE FROM outbox.backfill b WHERE b.destination = %(destination)s AND b.ended_at IS NOT NULL AND b.copied = 0
