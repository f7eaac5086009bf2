-- Ends the range of jobs to copy at the last id drawn. Every later job was routed to the new destination as well.
--
-- locks   the backfill's row.
-- index   backfill_pkey.
UPDATE outbox.backfill b
   SET cut_id = (SELECT s.last_value FROM outbox.job_id_seq s)
 WHERE b.destination = %(destination)s AND b.cut_id IS NULL AND b.aborted_at IS NULL
