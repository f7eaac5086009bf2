-- The last beat of each replica that has a row, and for how many more seconds the replica counts as alive.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.name, r.seen_at, least(15, 15 - extract(epoch FROM now() - r.seen_at))::float8 AS alive_s
  FROM outbox.replica r
 ORDER BY r.name
