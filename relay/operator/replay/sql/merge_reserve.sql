-- Reserves ids for the jobs that a backfill merge copies or moves, and starts its `copy` phase. started_at is reset
-- because the copies use it as their insertion time, which must be consistent with id order.
--
-- locks   the backfill's row; the advisory lock of outbox.reserve_ids, until commit.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET (next_id, last_id) = (SELECT r.first_id, r.last_id FROM outbox.reserve_ids() AS r),
       phase = 'copy',
       started_at = now()
 WHERE b.destination = %(destination)s AND b.phase = 'check'
