-- Returns the highest id and the latest creation of all jobs. A later job has a higher id, or, after TRUNCATE with RESTART
-- IDENTITY, a later creation. The creation alone would miss the job of a transaction that is open already.
--
-- locks   none.
-- index   none: a test database is small.
SELECT coalesce(max(j.id), 0), coalesce(max(j.created_at), 'epoch') FROM outbox.job j
