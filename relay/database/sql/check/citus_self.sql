-- Which node of Citus this database is. `cluster` is the same on all nodes of one cluster, and group 0 is the coordinator.
--
-- locks   none: reads the catalog only, and needs no privilege.
SELECT g.groupid AS "group", current_setting('citus.version') AS version,
       concat_ws(' ', current_database(),
                 (SELECT string_agg(concat_ws(':', n.groupid, n.nodename, n.nodeport), ' ' ORDER BY n.nodeid)
                    FROM pg_dist_node n)) AS cluster
  FROM pg_dist_local_group g
