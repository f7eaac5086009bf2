-- Returns the names of all endpoints.
--
-- locks   none.
-- index   none: a test database is small.
SELECT e.name FROM outbox.endpoint e
