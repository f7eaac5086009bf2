-- Deletes the endpoints that are not in the result of endpoints.sql. delete_undelivered.sql has deleted their waiting jobs.
--
-- locks   the rows, waited for.
-- index   none: a test database is small.
DELETE FROM outbox.endpoint e WHERE e.name <> ALL (%(earlier)s::text[])
