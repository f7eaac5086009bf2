-- Sends a test NOTIFY, to check whether a new LISTEN connection receives notifications from producers.
--
-- locks   only brief ones.
SELECT pg_catalog.pg_notify('outbox_probe', '')
