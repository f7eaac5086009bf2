-- Preserves user objects that depend on a function that the next migration drops and recreates with more parameters.
-- Views, rules, defaults and SQL-standard function bodies bind to the function's OID, so PostgreSQL would reject the
-- DROP. They cannot be recreated here, because they may belong to another user.
--
-- The function named by the setting `outbox.function` is renamed to the value of `outbox.forwarder`, and its dependents
-- stay bound to it. It becomes a forwarder: a SECURITY INVOKER wrapper that calls the function with the original name.
-- PUBLIC may execute the forwarder, because the grants on the called function still apply. A copy of the old function
-- takes the original name, so that the migration can read its grants and then drop it. Does nothing if the function has
-- no dependents.
--
-- locks   none that block other sessions.
DO $$
DECLARE
    original text := pg_catalog.current_setting('outbox.function');
    forwarder text := pg_catalog.current_setting('outbox.forwarder');
    kept record;
    granted record;
BEGIN
    SELECT p.proacl AS grants,
           pg_catalog.pg_get_functiondef(p.oid) AS definition,
           pg_catalog.pg_get_function_identity_arguments(p.oid) AS signature,
           pg_catalog.pg_get_function_arguments(p.oid) AS parameters,
           pg_catalog.pg_get_function_result(p.oid) AS result,
           (SELECT pg_catalog.string_agg('$' || n, ', ' ORDER BY n)
              FROM pg_catalog.generate_series(1, p.pronargs) AS n) AS arguments
      INTO kept
      FROM pg_catalog.pg_proc p
     WHERE p.oid = pg_catalog.to_regproc(pg_catalog.format('outbox.%I', original))
       AND EXISTS (SELECT FROM pg_catalog.pg_depend d
                    WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass AND d.refobjid = p.oid);
    IF NOT FOUND THEN
        RETURN;
    END IF;

    EXECUTE pg_catalog.format('ALTER FUNCTION outbox.%I(%s) RENAME TO %I', original, kept.signature, forwarder);

    EXECUTE kept.definition;
    EXECUTE pg_catalog.format('REVOKE EXECUTE ON FUNCTION outbox.%I FROM PUBLIC', original);
    FOR granted IN SELECT * FROM pg_catalog.aclexplode(kept.grants) LOOP
        EXECUTE pg_catalog.format(
            'GRANT EXECUTE ON FUNCTION outbox.%I TO %s %s', original,
            CASE granted.grantee WHEN 0 THEN 'PUBLIC' ELSE granted.grantee::pg_catalog.regrole::text END,
            CASE WHEN granted.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;

    -- A quoted function body is resolved at call time, so it creates no dependency that would block a later migration.
    EXECUTE pg_catalog.format(
        'CREATE OR REPLACE FUNCTION outbox.%I(%s) RETURNS %s LANGUAGE sql SECURITY INVOKER '
        'SET search_path = pg_catalog, pg_temp AS %L',
        forwarder, kept.parameters, kept.result,
        pg_catalog.format('SELECT * FROM outbox.%I(%s)', original, kept.arguments));
    EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION outbox.%I TO PUBLIC', forwarder);
    EXECUTE pg_catalog.format(
        'COMMENT ON FUNCTION outbox.%I IS %L', forwarder,
        pg_catalog.format('Calls outbox.%I, for objects that are bound to its earlier form.', original));
END
$$
