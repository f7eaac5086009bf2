-- Keeps the objects that depend on a function which the next migration drops and creates with more parameters. Views,
-- rules, defaults and SQL-standard function bodies bind to a function's oid, so PostgreSQL would refuse the DROP. They
-- cannot be created anew here, since they may belong to another user.
--
-- The function that the setting `outbox.function` names is renamed to `outbox.forwarder`, which its dependents follow.
-- From then on it only calls the function of the original name, with the caller's rights. So everybody may execute it,
-- and the grants of the current function decide. A copy takes its place, from which the migration reads the grants
-- before it drops it. Without dependents nothing changes.
--
-- locks   none that anybody waits for.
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

    -- A body in quotes is resolved at each call, so it binds to no function that a later migration replaces.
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
