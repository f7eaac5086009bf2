-- The live replicas.
--
-- A beat in the future is from before the clock was set back, and a living replica corrects it within 5 s. Statements
-- that divide a limit or guard a change still count such a row, since that is the safe side for them. A row
-- without `joined_at` has had no beat.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.name, r.version, extract(epoch FROM now() - r.started_at)::float8 AS connected_s, r.knows_rules, r.destinations
  FROM outbox.replica r
 WHERE r.seen_at > now() - interval '15 s'
   AND (r.seen_at < statement_timestamp() + interval '15 s' OR r.joined_at IS NULL)
 ORDER BY r.name
