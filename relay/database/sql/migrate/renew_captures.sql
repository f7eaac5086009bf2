-- Replaces the functions in schema outbox_capture after outbox.prepare_capture has changed. Does nothing before the
-- first capture. It also skips a schema that belongs to another role, which outbox.capture rejects.
--
-- locks   the row 'capture' in outbox.mutex, which delays only the definition of a capture.
DO $$
BEGIN
    IF EXISTS (SELECT
                 FROM pg_catalog.pg_proc p
                 JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
                WHERE n.nspname = 'outbox_capture'
                  AND n.nspowner = (SELECT f.proowner
                                      FROM pg_catalog.pg_proc f
                                     WHERE f.oid = pg_catalog.to_regprocedure('outbox.prepare_capture()'))) THEN
        PERFORM outbox.prepare_capture();
    END IF;
END
$$
