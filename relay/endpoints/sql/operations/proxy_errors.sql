-- The live replicas at which the proxy of the endpoints has failed its last test, and why. Each replica publishes that
-- with its heartbeat.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.state -> 'ep.*' ->> 'proxy' AS why
  FROM outbox.replica r
 WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
   AND r.state -> 'ep.*' ? 'proxy'
 ORDER BY r.name
