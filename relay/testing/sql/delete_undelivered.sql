-- Deletes the undelivered jobs that are newer than the result of job_watermark.sql. They would block later jobs of their
-- entities.
--
-- locks   the rows, waited for.
-- index   none: a test database is small.
DELETE FROM outbox.job j WHERE (j.id > %(newest_id)s OR j.created_at > %(newest_at)s) AND j.status <> 'done'
