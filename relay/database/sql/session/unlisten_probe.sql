-- Undoes listen_probe.sql. Returns the backend pid, so that the caller can check that both ran in the same session.
--
-- locks   only brief ones.
UNLISTEN outbox_probe;
SELECT pg_catalog.pg_backend_pid()
