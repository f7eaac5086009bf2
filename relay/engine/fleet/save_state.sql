-- Leaves each long Retry-After behind for other replicas (stored_holds.sql), and the breakers and failures of a run for
-- the next one (failing_destinations_state.sql). It takes the place of leave.sql if there is such a wait, and follows the last outcome.
--
-- The row is too old to count as a live replica. join.sql deletes it after a minute, or when its last Retry-After ends.
--
-- locks   the row.
-- index   replica_pkey.
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state, knows_rules, knows_endpoints,
                            knows_planned)
VALUES (%(name)s, %(version)s, now(), now() - 2 * %(alive)s::interval, '{}', %(state)s, true, true, true)
    ON CONFLICT (name) DO UPDATE SET seen_at = excluded.seen_at, destinations = excluded.destinations, state = excluded.state
