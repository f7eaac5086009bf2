-- Returns the watermark that identifies the current test's jobs: the highest job id and the latest creation time when
-- the test starts. A job belongs to the test if it exceeds either value. The id alone is not enough after TRUNCATE with
-- RESTART IDENTITY, and the time alone would miss a job from a transaction that is already open.
--
-- locks   none.
-- index   none: a test database is small.
SELECT coalesce(max(j.id), 0), coalesce(max(j.created_at), 'epoch') FROM outbox.job j
