-- Creates the missing roles as the login user. Migration 5 also creates them, but it runs as the outbox owner, which
-- may lack the privilege.
--
-- locks   none that block other sessions.
DO $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY ARRAY['outbox_producer', 'outbox_relay', 'outbox_reader'] LOOP
        CONTINUE WHEN pg_catalog.to_regrole(name) IS NOT NULL;
        BEGIN
            EXECUTE pg_catalog.format('CREATE ROLE %I NOLOGIN', name);
        EXCEPTION WHEN duplicate_object OR unique_violation THEN
            NULL; -- A concurrent migration of another database on this server created the role.
        END;
    END LOOP;
END
$$
