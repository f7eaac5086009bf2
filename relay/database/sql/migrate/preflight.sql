-- Returns one row with the facts that determine whether the connected user can migrate this database. The user,
-- database and owner names are quoted as identifiers, because they appear in suggested SQL statements.
--
-- locks   none: reads the catalog only, and needs no privilege.
WITH outbox AS (
    SELECT n.oid, n.nspowner, n.nspacl FROM pg_namespace n WHERE n.nspname = 'outbox'
),
relation AS (
    SELECT c.oid, c.relname, c.relkind
      FROM pg_class c
      JOIN outbox p ON p.oid = c.relnamespace
     WHERE c.relkind NOT IN ('i', 'I', 'c')
)
SELECT getdatabaseencoding() AS encoding, quote_ident(current_user) AS user,
       quote_ident(current_database()) AS database,
       has_database_privilege(current_database(), 'CREATE') AS may_create_schema,
       (SELECT quote_ident(pg_get_userbyid(p.nspowner)) FROM outbox p) AS owner,
       NOT EXISTS (SELECT
                     FROM outbox p
                    WHERE NOT (pg_has_role(p.nspowner, 'USAGE')
                               AND pg_has_role(p.nspowner, CASE WHEN current_setting('server_version_num')::integer >= 160000
                                                                THEN 'SET' ELSE 'MEMBER' END))) AS owns,
       (SELECT r.relkind::text FROM relation r WHERE r.relname = 'migration') AS migration_kind,
       EXISTS (SELECT FROM relation r WHERE r.relname = 'migration' AND row_security_active(r.oid)) AS hides_migrations,
       ARRAY(SELECT r.relname::text FROM relation r
              WHERE r.relname IN ('job', 'destination', 'attempt', 'operation', 'sample') ORDER BY 1) AS tables,
       ARRAY(SELECT w.name FROM unnest('{outbox_producer,outbox_reader,outbox_relay}'::text[]) AS w (name)
              WHERE w.name NOT IN (SELECT r.rolname FROM pg_roles r) ORDER BY 1) AS missing_roles,
       (SELECT r.rolsuper OR r.rolcreaterole FROM pg_roles r WHERE r.rolname = current_user) AS may_create_roles,
       EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'citus') AS is_citus,
       -- Citus adds this trigger to every table that it manages. Querying the Citus catalogs instead would fail on
       -- servers without Citus.
       ARRAY(SELECT quote_ident(r.relname)
               FROM relation r
               JOIN pg_trigger t ON t.tgrelid = r.oid
               JOIN pg_proc f ON f.oid = t.tgfoid
              WHERE f.proname = 'citus_truncate_trigger' ORDER BY 1) AS distributed,
       EXISTS (SELECT FROM pg_proc f JOIN outbox p ON p.oid = f.pronamespace WHERE f.proname = 'route') AS has_functions,
       EXISTS (SELECT FROM relation r WHERE r.relname = 'one_login') AS one_login,
       EXISTS (SELECT
                 FROM outbox p, aclexplode(p.nspacl) a, pg_roles r
                WHERE r.oid = a.grantee AND r.rolname IN ('outbox_producer', 'outbox_reader', 'outbox_relay')) AS has_roles,
       ARRAY(SELECT t.tgname::text
               FROM relation r
               JOIN pg_trigger t ON t.tgrelid = r.oid
              WHERE t.tgname IN ('job_route_loaded', 'job_clear_error_responses', 'job_follow_id',
                                 'operation_follow_id', 'replay_follow_id')
                AND t.tgenabled = 'O'
              ORDER BY 1) AS lost_trigger_modes
