-- Removes the next jobs of an aborted backfill, and returns their number. With 0 the destination is removed too.
--
-- locks   the backfill's row, so two processes take turns.
-- index   job_due, in outbox.undo_backfill.
SELECT outbox.undo_backfill(%(destination)s, %(batch_size)s::integer, %(actor)s, %(why)s)
