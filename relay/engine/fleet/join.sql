-- Upserts this replica's row. Runs at startup, after a configuration change, and when the row is missing or expired.
-- Also deletes the rows of replicas that stopped without leave.sql, unless they store an unexpired Retry-After
-- (stored_holds.sql).
--
-- `joined_at` is left for the next heartbeat to set. That heartbeat starts after this row is committed, so any replica
-- with a later `seen_at` must have read the row. `state` is written immediately. Otherwise, whenever the replica
-- reconnects to a sleeping database, `relay status` would show no problems until the first heartbeat.
--
-- Returns the salt for configuration fingerprints: the time of the first migration, which is the same for all replicas
-- of this database and differs between databases.
--
-- locks   this replica's row, and the expired rows.
-- index   replica_pkey; migration_pkey.
WITH expired AS (
    DELETE FROM outbox.replica r
     WHERE r.seen_at NOT BETWEEN now() - interval '1 minute' AND statement_timestamp() + interval '1 minute'
       AND r.name <> %(name)s
       AND NOT EXISTS (SELECT
                         FROM jsonb_each(r.state) s
                        WHERE s.value ->> 'breaker' = 'held' AND (s.value ->> 'until')::float8 > date_part('epoch', now()))
)
INSERT INTO outbox.replica AS r (name, version, started_at, destinations, rate_totals, state)
VALUES (%(name)s, %(version)s, now() - %(running_s)s::float8 * interval '1 s', %(destinations)s::text[], %(rate_totals)s,
        %(state)s)
    ON CONFLICT (name) DO UPDATE
       SET seen_at = now(), joined_at = NULL, destinations = excluded.destinations, rate_totals = excluded.rate_totals,
           state = excluded.state
RETURNING (SELECT extract(epoch FROM m.applied_at)::text FROM outbox.migration m WHERE m.version = 1) AS salt
