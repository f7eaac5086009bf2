-- Reserves the ids for the copied and moved jobs of a merge, and begins its phase `copy`. These jobs get started_at as
-- the time of their insert, which must follow the order of ids.
--
-- locks   the backfill's row; the reservation's advisory lock, until the commit.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET (next_id, last_id) = (SELECT r.first_id, r.last_id FROM outbox.reserve_ids() AS r),
       phase = 'copy',
       started_at = now()
 WHERE b.destination = %(destination)s AND b.phase = 'check'
