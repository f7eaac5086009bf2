-- Aborts a script from `relay migrate --sql` unless it starts at the database's current schema version. The setting
-- `outbox.after` is the version that the script expects, and `outbox.last` is the version that it produces.
--
-- After a schema-only restore, outbox.migration is empty, so any script passes this check.
--
-- locks   none that block producers or replicas.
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
            -- Use the same SQLSTATE as recording a migration twice would raise, because callers may rely on it.
            USING ERRCODE = CASE WHEN applied > after THEN 'unique_violation' ELSE 'raise_exception' END;
    END IF;
END
$$
