-- Deletes the endpoints that the test added. `earlier` lists the endpoints that existed before the test. Runs after
-- delete_undelivered.sql, which deletes their undelivered jobs.
--
-- locks   the deleted rows; waits if they are locked.
-- index   none: a test database is small.
DELETE FROM outbox.endpoint e WHERE e.name <> ALL (%(earlier)s::text[])
