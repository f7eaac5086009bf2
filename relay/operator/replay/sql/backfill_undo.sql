-- Removes the next batch of an aborted backfill's jobs, and returns their number. When no jobs remain, removes the
-- destination and returns 0.
--
-- locks   the backfill's row, which serializes concurrent runs.
-- index   job_due, in outbox.undo_backfill.
SELECT outbox.undo_backfill(%(destination)s, %(batch_size)s::integer, %(actor)s, %(why)s)
