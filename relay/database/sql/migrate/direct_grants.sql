-- Lists the users that have direct grants on the relay's tables but are not members of the closest matching relay role.
-- They cannot access tables that a migration adds. `grantee` is the SQL to put after GRANT role TO, with whatever a
-- NOINHERIT user needs in order to inherit the role.
--
-- locks   none: reads the catalog only, and needs no privilege.
-- order   name.
WITH job AS (
    SELECT c.oid, c.relowner, c.relnamespace
      FROM pg_class c
     WHERE c.relnamespace = to_regnamespace('outbox') AND c.relname = 'job'
),
acl AS (
    SELECT c.relacl AS acl FROM job j JOIN pg_class c ON c.relnamespace = j.relnamespace WHERE c.relname = ANY (%(tables)s)
     UNION ALL
    SELECT a.attacl FROM job j JOIN pg_attribute a ON a.attrelid = j.oid
),
holder AS (
    SELECT r.oid, r.rolname, r.rolinherit,
           CASE WHEN has_table_privilege(r.oid, j.oid, 'UPDATE') THEN 'outbox_relay'
                WHEN has_table_privilege(r.oid, j.oid, 'SELECT') THEN 'outbox_reader'
                WHEN has_any_column_privilege(r.oid, j.oid, 'INSERT') THEN 'outbox_producer'
                ELSE 'outbox_reader' END AS role
      FROM job j
      JOIN pg_roles r ON r.oid IN (SELECT e.grantee FROM acl a, aclexplode(a.acl) e)
     WHERE r.rolname NOT IN ('outbox_producer', 'outbox_relay', 'outbox_reader', 'outbox_endpoints')
       AND NOT pg_has_role(r.oid, j.relowner, 'USAGE')
)
SELECT quote_ident(r.rolname) AS name, r.role,
       quote_ident(r.rolname) || CASE WHEN r.rolinherit THEN ''
                                      WHEN current_setting('server_version_num')::integer >= 160000 THEN ' WITH INHERIT TRUE'
                                      ELSE '; ALTER ROLE ' || quote_ident(r.rolname) || ' INHERIT' END AS grantee
  FROM holder r
 WHERE pg_has_role(r.oid, to_regrole(r.role), 'USAGE') IS NOT TRUE
 ORDER BY r.rolname
