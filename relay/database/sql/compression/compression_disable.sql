-- Stores new payloads and bodies uncompressed. No row is rewritten, so existing jobs stay compressed. Also resets the
-- STORAGE MAIN and the toast_tuple_target that compression_enable.sql sets, but no other values.
--
-- locks   ACCESS EXCLUSIVE on outbox.job, which the caller acquires first with lock_tables.sql.
DO $$
DECLARE
    column_name name;
BEGIN
    ALTER TABLE outbox.job ALTER COLUMN payload SET STORAGE EXTERNAL, ALTER COLUMN body SET STORAGE EXTERNAL;
    FOR column_name IN
        SELECT a.attname
          FROM pg_attribute a
         WHERE a.attrelid = 'outbox.job'::regclass AND a.attstorage = 'm'
           AND a.attname IN ('status', 'locked_by', 'destination', 'topic', 'entity_key', 'idempotency_key',
                             'content_type', 'traceparent', 'tracestate', 'headers', 'discard_reason', 'tenant',
                             'failure_kind')
    LOOP
        EXECUTE format('ALTER TABLE outbox.job ALTER %I SET STORAGE EXTENDED', column_name);
    END LOOP;
    IF (SELECT 'toast_tuple_target=512' = ANY (c.reloptions) FROM pg_class c WHERE c.oid = 'outbox.job'::regclass) THEN
        ALTER TABLE outbox.job RESET (toast_tuple_target);
    END IF;
END
$$
