-- Returns whether the connected role has the privileges of outbox_relay and of outbox_reader. Either role may be
-- missing. `one_login` is true for a single-login installation, where these roles have no privileges. `grantee` is the
-- text to put after `GRANT ... TO`: the quoted role name, plus any SQL needed to make the role inherit the grant.
--
-- locks   none.
SELECT EXISTS (SELECT FROM pg_roles r WHERE r.rolname = 'outbox_relay' AND pg_has_role(r.oid, 'USAGE')) AS relay,
       EXISTS (SELECT FROM pg_roles r WHERE r.rolname = 'outbox_reader' AND pg_has_role(r.oid, 'USAGE')) AS reader,
       EXISTS (SELECT FROM pg_class c WHERE c.relnamespace = to_regnamespace('outbox') AND c.relname = 'one_login')
       AS one_login,
       (SELECT quote_ident(r.rolname) || CASE WHEN r.rolinherit THEN ''
                                              WHEN current_setting('server_version_num')::integer >= 160000
                                              THEN ' WITH INHERIT TRUE'
                                              ELSE '; ALTER ROLE ' || quote_ident(r.rolname) || ' INHERIT' END
          FROM pg_roles r WHERE r.rolname = current_user) AS grantee
