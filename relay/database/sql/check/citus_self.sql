-- Identifies this Citus node. Group 0 is the coordinator. `cluster` is an identifier that all nodes of a cluster share.
--
-- locks   none: reads the catalog only, and needs no privilege.
SELECT g.groupid AS "group", current_setting('citus.version') AS version,
       concat_ws(' ', current_database(),
                 (SELECT string_agg(concat_ws(':', n.groupid, n.nodename, n.nodeport), ' ' ORDER BY n.nodeid)
                    FROM pg_dist_node n)) AS cluster
  FROM pg_dist_local_group g
