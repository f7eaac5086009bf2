-- Stores new payloads and bodies uncompressed. No row is rewritten, so existing jobs stay compressed. Also restores the
-- other columns' storage, and removes the toast_tuple_target that compression_enable.sql sets, but no other value.
--
-- locks   ACCESS EXCLUSIVE on outbox.job, which the caller acquires first with lock_tables.sql.
DO $$
BEGIN
    ALTER TABLE outbox.job ALTER COLUMN payload SET STORAGE EXTERNAL, ALTER COLUMN body SET STORAGE EXTERNAL;
    ALTER TABLE outbox.job
        ALTER status SET STORAGE EXTENDED, ALTER locked_by SET STORAGE EXTENDED,
        ALTER destination SET STORAGE EXTENDED, ALTER topic SET STORAGE EXTENDED,
        ALTER entity_key SET STORAGE EXTENDED, ALTER idempotency_key SET STORAGE EXTENDED,
        ALTER content_type SET STORAGE EXTENDED, ALTER traceparent SET STORAGE EXTENDED,
        ALTER tracestate SET STORAGE EXTENDED, ALTER headers SET STORAGE EXTENDED,
        ALTER discard_reason SET STORAGE EXTENDED, ALTER tenant SET STORAGE EXTENDED,
        ALTER failure_kind SET STORAGE EXTENDED;
    IF (SELECT 'toast_tuple_target=512' = ANY (c.reloptions) FROM pg_class c WHERE c.oid = 'outbox.job'::regclass) THEN
        ALTER TABLE outbox.job RESET (toast_tuple_target);
    END IF;
END
$$
