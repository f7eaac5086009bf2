-- Sets a backfill's cutoff to the last allocated job id. Later jobs need no copy, because they are routed to the new
-- destination when they are inserted.
--
-- locks   the backfill's row.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET cut_id = (SELECT s.last_value FROM outbox.job_id_seq s)
 WHERE b.destination = %(destination)s AND b.cut_id IS NULL AND b.aborted_at IS NULL
