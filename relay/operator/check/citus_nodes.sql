-- Lists the primary nodes of the Citus cluster. `has_outbox` is NULL if a node is disabled or does not respond.
--
-- locks   none. Citus connects to each node as the current user, and reads its catalog.
-- order   by group.
SELECT n.groupid AS "group", n.nodename || ':' || n.nodeport AS address,
       CASE WHEN a.success THEN a.result = 't' END AS has_outbox
  FROM pg_dist_node n
  LEFT JOIN run_command_on_all_nodes($$
           SELECT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'outbox' AND tablename = 'job')
       $$) a ON a.nodeid = n.nodeid
 WHERE n.noderole = 'primary'
 ORDER BY n.groupid
