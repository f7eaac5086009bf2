-- Deletes the current test's undelivered jobs (see job_watermark.sql). They would otherwise block later tests' jobs for
-- the same entities.
--
-- locks   the deleted rows; waits if they are locked.
-- index   none: a test database is small.
DELETE FROM outbox.job j WHERE (j.id > %(newest_id)s OR j.created_at > %(newest_at)s) AND j.status <> 'done'
