-- Undoes listen_probe.sql, if it runs in the same session. Returns the process id, by which the caller can tell.
--
-- locks   none that lasts.
UNLISTEN outbox_probe;
SELECT pg_catalog.pg_backend_pid()
