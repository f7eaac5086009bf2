-- Returns the error of each live replica whose last test of the endpoint proxy failed. Replicas publish the error with
-- their heartbeat.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.state -> 'ep.*' ->> 'proxy' AS why
  FROM outbox.replica r
 WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
   AND r.state -> 'ep.*' ? 'proxy'
 ORDER BY r.name
