-- Listens for the NOTIFY of notify_probe.sql. Returns the session's process id from the same transaction, since the next
-- may get another session from a pooler.
--
-- locks   none that lasts.
LISTEN outbox_probe;
SELECT pg_catalog.pg_backend_pid()
