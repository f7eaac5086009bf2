-- Returns the live replicas: those with a heartbeat within the `alive` interval.
--
-- A heartbeat far in the future was written before the clock was set back, and is ignored. A replica that is still
-- running overwrites it with its next heartbeat (heartbeat.sql). A test checks that every other statement about live
-- replicas repeats this condition verbatim.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.name, r.version, extract(epoch FROM now() - r.started_at)::float8 AS connected_s, r.destinations
  FROM outbox.replica r
 WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
 ORDER BY r.name
