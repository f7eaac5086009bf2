-- Lets PostgreSQL compress new large payloads and bodies. No row is rewritten. The columns name no algorithm, so each
-- INSERT uses its default_toast_compression, and a dump also restores on a server without LZ4.
--
-- By default, a payload that compresses to under 2 kB would stay in its row, where every scan of waiting jobs reads it
-- and every retry writes it again. A lower toast_tuple_target moves it out. A value that the user has set is kept.
-- The lower target would also move out long keys, headers and trace context, so STORAGE MAIN keeps them in the row.
--
-- locks   ACCESS EXCLUSIVE on outbox.job, which the caller acquires first with lock_tables.sql.
DO $$
BEGIN
    ALTER TABLE outbox.job ALTER COLUMN payload SET STORAGE EXTENDED, ALTER COLUMN body SET STORAGE EXTENDED;
    ALTER TABLE outbox.job
        ALTER status SET STORAGE MAIN, ALTER locked_by SET STORAGE MAIN,
        ALTER destination SET STORAGE MAIN, ALTER topic SET STORAGE MAIN,
        ALTER entity_key SET STORAGE MAIN, ALTER idempotency_key SET STORAGE MAIN,
        ALTER content_type SET STORAGE MAIN, ALTER traceparent SET STORAGE MAIN,
        ALTER tracestate SET STORAGE MAIN, ALTER headers SET STORAGE MAIN,
        ALTER discard_reason SET STORAGE MAIN, ALTER tenant SET STORAGE MAIN,
        ALTER failure_kind SET STORAGE MAIN;
    IF NOT EXISTS (SELECT
                     FROM pg_class c, pg_options_to_table(c.reloptions) o
                    WHERE c.oid = 'outbox.job'::regclass AND o.option_name = 'toast_tuple_target') THEN
        ALTER TABLE outbox.job SET (toast_tuple_target = 512);
    END IF;
END
$$
