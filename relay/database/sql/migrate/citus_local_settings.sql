-- The settings that confine a migration to one node of Citus: for the session, or with `local` for one transaction. Each
-- node has its own outbox and its own migrations.
--
-- With propagation, a worker would refuse to create the schema, and the coordinator would replace the functions of the
-- workers' outboxes. The other two settings would hand each new table over to Citus.
SELECT set_config(s.name, 'off', %(local)s)
  FROM unnest('{citus.enable_ddl_propagation,citus.use_citus_managed_tables,citus.enable_schema_based_sharding}'::text[])
       AS s (name)
 WHERE current_setting(s.name, true) IS NOT NULL
