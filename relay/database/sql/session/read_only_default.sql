-- SQL fragment: whether default_transaction_read_only is on for this database or the server, which is how a planned
-- switchover fences the old primary. A value set for a single role or in the connection string is ignored.
--
-- ALTER DATABASE and ALTER ROLE ALL do not affect open sessions, so their values are read from the catalog. The
-- server-level value is masked by the override in settings.sql. Calling set_config with NULL removes the override until
-- the transaction ends, which reveals the value and its source without making the transaction read-only. pg_settings is
-- expensive, so it is read only if needed. Names are schema-qualified, because the LISTEN connection keeps the role's
-- search_path.
--
-- locks   none.
-- index   pg_db_role_setting_databaseid_rol_index; pg_database_datname_index.
coalesce(
    (SELECT pg_catalog.split_part(c.setting, '=', 2)::boolean
       FROM pg_catalog.pg_db_role_setting s
      CROSS JOIN pg_catalog.unnest(s.setconfig) AS c (setting)
      WHERE s.setdatabase OPERATOR(pg_catalog.=) ANY (ARRAY[
                0, (SELECT d.oid
                      FROM pg_catalog.pg_database d
                     WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())])
        AND s.setrole OPERATOR(pg_catalog.=) 0
        AND pg_catalog.starts_with(c.setting, 'default_transaction_read_only=')
      ORDER BY s.setdatabase DESC
      LIMIT 1),
    CASE WHEN pg_catalog.set_config('default_transaction_read_only', NULL, true)::boolean
         THEN (SELECT g.source OPERATOR(pg_catalog.=) ANY ('{configuration file,command line}')
                 FROM pg_catalog.pg_settings g
                WHERE g.name OPERATOR(pg_catalog.=) 'default_transaction_read_only')
         ELSE false
    END)
