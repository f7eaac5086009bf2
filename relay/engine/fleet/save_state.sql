-- Saves a stopping replica's destination states: long Retry-After holds for other replicas (stored_holds.sql), and the
-- breaker states and failures of an --until-idle run for the next run (failing_destinations_state.sql). Runs instead of
-- leave.sql if there is such a hold, and also after the replica's last outcome is written.
--
-- `seen_at` is backdated so that the row does not count as a live replica. join.sql deletes the row once `seen_at` is
-- a minute old and the row's last Retry-After has ended.
--
-- locks   the row.
-- index   replica_pkey.
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state, knows_rules, knows_endpoints,
                            knows_planned)
VALUES (%(name)s, %(version)s, now(), now() - 2 * %(alive)s::interval, '{}', %(state)s, true, true, true)
    ON CONFLICT (name) DO UPDATE SET seen_at = excluded.seen_at, destinations = excluded.destinations, state = excluded.state
