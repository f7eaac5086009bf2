-- SQL fragment: the logins that insert jobs, and whether each sets default_transaction_read_only to off for itself, and
-- so can write despite read_only_default.sql. A role's value for this database takes precedence over its general value.
--
-- These logins can connect to this database and inherit outbox_producer, or in single-login mode, the outbox's owner.
-- A superuser counts only if the role was granted to it, because pg_has_role treats it as a member of every role.
--
-- locks   none.
-- index   pg_db_role_setting_databaseid_rol_index; pg_database_datname_index; pg_class_relname_nsp_index;
--         pg_auth_members_role_member_index.
(SELECT (SELECT NOT split_part(c.setting, '=', 2)::boolean
           FROM pg_db_role_setting s
          CROSS JOIN unnest(s.setconfig) AS c (setting)
          WHERE s.setdatabase IN (0, (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()))
            AND s.setrole = login.oid AND starts_with(c.setting, 'default_transaction_read_only=')
          ORDER BY s.setdatabase DESC
          LIMIT 1) IS TRUE AS overrides_read_only
   FROM pg_roles login
  CROSS JOIN coalesce((SELECT c.relowner
                         FROM pg_class c
                        WHERE c.relname = 'one_login' AND c.relnamespace = to_regnamespace('outbox')),
                      to_regrole('outbox_producer')::oid) AS producer_role (oid)
  WHERE login.rolcanlogin AND has_database_privilege(login.oid, current_database(), 'CONNECT')
    AND CASE WHEN login.rolsuper
             THEN login.oid IN (SELECT m.member FROM pg_auth_members m WHERE m.roleid = producer_role.oid)
             ELSE pg_has_role(login.oid, producer_role.oid, 'USAGE') END)
