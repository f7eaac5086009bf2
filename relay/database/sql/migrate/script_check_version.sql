-- Stops a script of `relay migrate --sql` that does not begin where the database's migrations end. The setting
-- `outbox.after` has the number before its first migration, and `outbox.last` that of its last.
--
-- A restored schema without rows has no record of its migrations, so any script passes there.
--
-- locks   none that a producer or a replica waits for.
DO $$
DECLARE
    applied integer := (SELECT max(m.version) FROM outbox.migration m);
    after   integer := nullif(pg_catalog.current_setting('outbox.after', true), '')::integer;
    last    integer := nullif(pg_catalog.current_setting('outbox.last', true), '')::integer;
BEGIN
    IF applied <> after THEN
        RAISE EXCEPTION 'this outbox has the migrations up to %, and the script has % to %: %', applied, after + 1, last,
            CASE WHEN applied >= last THEN 'mark the script as applied in your tool, without running it'
                 ELSE 'write the script with --after ' || applied END
            -- The code of a migration that is recorded twice, which a program may expect.
            USING ERRCODE = CASE WHEN applied > after THEN 'unique_violation' ELSE 'raise_exception' END;
    END IF;
END
$$
