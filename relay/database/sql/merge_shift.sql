-- Sets the distance between the old ids and the reserved ones, once every job with a lower id is committed or rolled
-- back. Returns whether all these jobs fit into the reserved ids; no row unless the merge is in its phase `copy`.
--
-- locks   the backfill's row.
-- index   backfill_pkey; job_pkey.
UPDATE outbox.backfill b
   SET shift = coalesce(b.shift, b.next_id - (SELECT min(j.id) FROM outbox.job j WHERE j.id < b.next_id), 0)
 WHERE b.destination = %(destination)s AND b.phase = 'copy'
RETURNING coalesce((SELECT max(j.id) FROM outbox.job j WHERE j.id < b.next_id) + b.shift <= b.last_id, true)
