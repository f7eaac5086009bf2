-- Writes this replica's row when it starts, when its configuration has changed, and when the row was deleted or has
-- expired. Deletes the rows of replicas that ended without leave.sql, unless they have a Retry-After that still
-- lasts (stored_holds.sql).
--
-- The next heartbeat sets `joined_at`. It starts after this row is committed, so that every replica seen later has read
-- it. The row has its `state` from the start, since `relay status` would otherwise show a healthy replica until then,
-- each time that a database wakes.
--
-- Returns the salt of the fingerprints: the time of the first migration, which is the same for all replicas of this
-- database and differs between databases.
--
-- locks   the row, and the expired ones.
-- index   replica_pkey; migration_pkey.
WITH expired AS (
    DELETE FROM outbox.replica r
     WHERE r.seen_at NOT BETWEEN now() - interval '1 minute' AND statement_timestamp() + interval '1 minute'
       AND r.name <> %(name)s
       AND NOT EXISTS (SELECT
                         FROM jsonb_each(r.state) s
                        WHERE s.value ->> 'breaker' = 'held' AND (s.value ->> 'until')::float8 > date_part('epoch', now()))
)
INSERT INTO outbox.replica AS r (name, version, started_at, destinations, rate_totals, state, knows_rules,
                                 knows_endpoints, knows_planned)
VALUES (%(name)s, %(version)s, now() - %(running_s)s::float8 * interval '1 s', %(destinations)s::text[], %(rate_totals)s,
        %(state)s, true, true, true)
    ON CONFLICT (name) DO UPDATE
       SET seen_at = now(), joined_at = NULL, destinations = excluded.destinations, rate_totals = excluded.rate_totals,
           state = excluded.state
RETURNING (SELECT extract(epoch FROM m.applied_at)::text FROM outbox.migration m WHERE m.version = 1) AS salt
