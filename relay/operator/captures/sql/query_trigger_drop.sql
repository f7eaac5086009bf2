-- Drops a query capture's triggers from one source. The next change to the capture drops their function.
--
-- locks   those that capture_lock.sql has taken.
DO $$
DECLARE
    obsolete record;
BEGIN
    FOR obsolete IN
        SELECT t.tgname, t.tgrelid::regclass AS tbl
          FROM pg_trigger t
          JOIN pg_proc f ON f.oid = t.tgfoid AND f.pronamespace = to_regnamespace('outbox_capture')
         WHERE f.proname = current_setting('outbox.dropped_function') AND t.tgparentid = 0 AND outbox.owns_table(t.tgrelid)
    LOOP
        EXECUTE concat('DROP TRIGGER ', quote_ident(obsolete.tgname), ' ON ', obsolete.tbl);
    END LOOP;
END
$$
