-- Stops a script of `relay migrate --sql --after` that was written for the other kind of installation. The setting
-- `outbox.one_login` says for which.
--
-- locks   none.
DO $$
DECLARE
    one_login boolean := pg_catalog.to_regclass('outbox.one_login') IS NOT NULL;
BEGIN
    IF one_login <> nullif(pg_catalog.current_setting('outbox.one_login', true), '')::boolean THEN
        RAISE EXCEPTION 'this outbox has %: write the script % --no-roles',
            CASE WHEN one_login THEN 'one login and no roles' ELSE 'the relay''s roles' END,
            CASE WHEN one_login THEN 'with' ELSE 'without' END;
    END IF;
END
$$
