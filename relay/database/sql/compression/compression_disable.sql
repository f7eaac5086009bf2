-- Stores new payloads and bodies uncompressed. No row is rewritten, so existing jobs stay compressed. Also
-- removes the toast_tuple_target that compression_enable.sql sets, but no other value.
--
-- locks   ACCESS EXCLUSIVE on outbox.job, which the caller acquires first with lock_tables.sql.
DO $$
BEGIN
    ALTER TABLE outbox.job ALTER COLUMN payload SET STORAGE EXTERNAL, ALTER COLUMN body SET STORAGE EXTERNAL;
    IF (SELECT 'toast_tuple_target=512' = ANY (c.reloptions) FROM pg_class c WHERE c.oid = 'outbox.job'::regclass) THEN
        ALTER TABLE outbox.job RESET (toast_tuple_target);
    END IF;
END
$$
