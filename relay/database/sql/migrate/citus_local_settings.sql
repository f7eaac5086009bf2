-- The settings of a session that migrates one node of Citus. Each node has its own outbox and its own migrations.
--
-- With propagation, a worker would refuse to create the schema, and the coordinator would replace the functions of the
-- workers' outboxes. The other two settings would hand each new table over to Citus.
SELECT set_config(s.name, 'off', false)
  FROM unnest('{citus.enable_ddl_propagation,citus.use_citus_managed_tables,citus.enable_schema_based_sharding}'::text[])
       AS s (name)
 WHERE current_setting(s.name, true) IS NOT NULL
