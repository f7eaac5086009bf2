-- SQL fragment: whether a login that inherits outbox_producer sets default_transaction_read_only to off for itself, and
-- so can insert jobs despite read_only_default.sql. A role's value for this database takes precedence over its general
-- value. Superusers do not count, because pg_has_role treats them as members of every role.
--
-- locks   none.
-- index   pg_db_role_setting_databaseid_rol_index; pg_database_datname_index.
EXISTS (SELECT
          FROM (SELECT DISTINCT ON (s.setrole) s.setrole, c.setting
                  FROM pg_db_role_setting s
                 CROSS JOIN unnest(s.setconfig) AS c (setting)
                 WHERE s.setdatabase IN (0, (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()))
                   AND starts_with(c.setting, 'default_transaction_read_only=')
                 ORDER BY s.setrole, s.setdatabase DESC) own
          JOIN pg_roles login ON login.oid = own.setrole
         WHERE NOT split_part(own.setting, '=', 2)::boolean AND login.rolcanlogin AND NOT login.rolsuper
           AND pg_has_role(login.oid, to_regrole('outbox_producer')::oid, 'USAGE'))
