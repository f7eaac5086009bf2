-- Saves the destination states of a replica that is stopping. Other replicas read its long Retry-After delays
-- (stored_holds.sql). With --until-idle, the next run also reads its breaker states and failures
-- (failing_destinations_state.sql). Runs instead of leave.sql if there is a long Retry-After, and also after the
-- replica's last outcome is written.
--
-- `seen_at` is backdated so that the row does not count as a live replica. join.sql deletes the row once `seen_at` is
-- a minute old and the row's last Retry-After has ended.
--
-- locks   the row.
-- index   replica_pkey.
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES (%(name)s, %(version)s, now(), now() - 2 * %(alive)s::interval, '{}', %(state)s)
    ON CONFLICT (name) DO UPDATE SET seen_at = excluded.seen_at, destinations = excluded.destinations, state = excluded.state
