-- The live replicas.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.name, r.version, extract(epoch FROM now() - r.started_at)::float8 AS connected_s, r.knows_rules, r.destinations
  FROM outbox.replica r
 WHERE r.seen_at > now() - interval '15 s'
 ORDER BY r.name
