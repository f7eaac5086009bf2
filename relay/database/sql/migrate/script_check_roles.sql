-- Aborts a script from `relay migrate --sql --after` if it was generated for an installation with roles but this one
-- has none, or vice versa. The setting `outbox.one_login` is true if the script was generated with --no-roles.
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
