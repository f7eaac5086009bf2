-- Lets PostgreSQL compress new large payloads and bodies. No row is rewritten. The columns name no algorithm, so each
-- INSERT uses its default_toast_compression, and a dump also restores on a server without LZ4.
--
-- locks   ACCESS EXCLUSIVE on outbox.job, which the caller acquires first with lock_tables.sql.
ALTER TABLE outbox.job ALTER COLUMN payload SET STORAGE EXTENDED, ALTER COLUMN body SET STORAGE EXTENDED
