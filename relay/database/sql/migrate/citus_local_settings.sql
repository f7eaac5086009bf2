-- Confines a migration to one Citus node, because each node has its own outbox and migration history. The settings last
-- for the session, or if `local` is true, for one transaction.
--
-- With DDL propagation, a worker would reject CREATE SCHEMA, and the coordinator would overwrite the functions of the
-- workers' outboxes. The other two settings would make Citus manage each new table.
SELECT set_config(s.name, 'off', %(local)s)
  FROM unnest('{citus.enable_ddl_propagation,citus.use_citus_managed_tables,citus.enable_schema_based_sharding}'::text[])
       AS s (name)
 WHERE current_setting(s.name, true) IS NOT NULL
