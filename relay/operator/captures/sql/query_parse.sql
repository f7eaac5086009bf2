-- Has PostgreSQL parse and plan a capture's query, without running it, and leaves the result for query_parsed.sql. The
-- query becomes a view in a subtransaction that is always rolled back. A user who may not create temporary objects
-- gets the view in one of its schemas.
--
-- The query is resolved with the login's own search_path, which settings.sql has overridden.
--
-- locks   ACCESS SHARE on the query's tables, until the subtransaction ends. Each wait is much shorter than
--         deadlock_timeout, so that an application's migration never becomes the victim of a deadlock.
DO $$
DECLARE
    view CONSTANT text := concat(
        CASE WHEN has_database_privilege(current_database(), 'TEMPORARY') THEN 'pg_temp'
             ELSE (SELECT coalesce(min(n.oid::regnamespace::text), 'pg_temp')
                     FROM pg_namespace n
                    WHERE n.nspname !~ '^(pg_|outbox)' AND has_schema_privilege(n.oid, 'CREATE')
                      AND has_schema_privilege(n.oid, 'USAGE')) END,
        '.outbox_query_', pg_backend_pid());
    statement CONSTANT text := concat('CREATE VIEW ', view, ' AS ', current_setting('outbox.parsed_query'));
    schemas name[];
    result jsonb;
    hint text;
BEGIN
    BEGIN
        PERFORM set_config('lock_timeout', greatest(s.setting::integer / 100, 1)::text, true)
           FROM pg_settings s WHERE s.name = 'deadlock_timeout';
        -- Fails the plan if a policy would hide rows.
        SET LOCAL row_security = off;
        SET LOCAL search_path TO DEFAULT;
        schemas := pg_catalog.current_schemas(false);
        EXECUTE statement;
        EXECUTE pg_catalog.concat('EXPLAIN TABLE ', view);
        -- The text of a view, and therefore code_digest, must not depend on the session.
        SET LOCAL search_path = pg_catalog;
        SET LOCAL timezone = 'UTC'; SET LOCAL datestyle = 'ISO, MDY'; SET LOCAL intervalstyle = 'iso_8601';
        SET LOCAL extra_float_digits = 1; SET LOCAL bytea_output = 'hex'; SET LOCAL quote_all_identifiers = off;
        SELECT jsonb_build_object(
                   'view', r.ev_class::bigint, 'tree', r.ev_action::text, 'text', pg_get_viewdef(r.ev_class),
                   'search_path', (SELECT coalesce(string_agg(quote_ident(s), ', '), '') FROM unnest(schemas) s),
                   'code_digest', (
                       -- Source text survives a restore, unlike the parse trees, which contain OIDs.
                       WITH RECURSIVE used (class, id) AS (
                           SELECT 'pg_rewrite'::regclass::oid, r.oid
                            UNION
                           SELECT CASE WHEN v.oid IS NULL THEN d.refclassid ELSE v.tableoid END, coalesce(v.oid, d.refobjid)
                             FROM used u
                             JOIN pg_depend d ON (d.classid, d.objid) = (u.class, u.id)
                             LEFT JOIN pg_rewrite v
                               ON d.refclassid = 'pg_class'::regclass AND v.ev_class = d.refobjid AND v.ev_type = '1'
                            WHERE v.oid IS NOT NULL OR d.refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass)
                       )
                       SELECT encode(sha256(convert_to(string_agg(c.code, ';' ORDER BY c.code COLLATE "C"), 'UTF8')), 'hex')
                         FROM (SELECT pg_get_viewdef(v.ev_class)
                                 FROM used u JOIN pg_rewrite v ON (v.tableoid, v.oid) = (u.class, u.id) AND v.oid <> r.oid
                                UNION ALL
                               SELECT coalesce(pg_get_function_sqlbody(f.oid), f.prosrc)
                                 FROM used u JOIN pg_proc f ON (f.tableoid, f.oid) = (u.class, u.id)) AS c (code)),
                   'equalities', ARRAY(SELECT o.oid::bigint FROM pg_operator o WHERE o.oprname = '='),
                   'structured_columns', ARRAY(
                       SELECT a.attname
                         FROM pg_attribute a
                         JOIN pg_type t ON t.oid = a.atttypid
                        WHERE a.attrelid = r.ev_class
                          AND (t.typcategory IN ('A', 'C') OR t.typoutput IN ('json_out'::regproc, 'jsonb_out'::regproc))),
                   'columns', (SELECT coalesce(jsonb_agg(jsonb_build_array(a.attname, \ir json_kind.sql) ORDER BY a.attnum), '[]')
                                 FROM pg_attribute a
                                 JOIN pg_type t ON t.oid = a.atttypid
                                WHERE a.attrelid = r.ev_class AND a.attnum > 0))
          INTO STRICT result
          FROM pg_rewrite r
         WHERE r.ev_class = view::regclass;
        RAISE EXCEPTION 'roll back';
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
        result := coalesce(result, jsonb_build_object('sqlstate', SQLSTATE, 'error', concat_ws('. ', SQLERRM, nullif(hint, ''))));
    END;
    PERFORM set_config('outbox.parsed_query', result::text, true);
END
$$
