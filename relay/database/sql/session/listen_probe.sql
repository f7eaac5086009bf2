-- Listens for the test NOTIFY of notify_probe.sql. Returns the backend pid in the same transaction, because a pooler
-- may run the next transaction in a different session.
--
-- locks   only brief ones.
LISTEN outbox_probe;
SELECT pg_catalog.pg_backend_pid()
