-- Stores new payloads and bodies uncompressed. No row is rewritten, so existing jobs stay compressed.
--
-- locks   ACCESS EXCLUSIVE on outbox.job, which the caller acquires first with lock_tables.sql.
ALTER TABLE outbox.job ALTER COLUMN payload SET STORAGE EXTERNAL, ALTER COLUMN body SET STORAGE EXTERNAL
