-- Returns the session's backend pid, and whether the server is a standby.
--
-- locks   none.
SELECT pg_catalog.pg_backend_pid(), pg_catalog.pg_is_in_recovery()
