-- Deletes all jobs after a test.
--
-- locks   the rows.
-- index   none: a test database is small.
DELETE FROM outbox.job WHERE true
