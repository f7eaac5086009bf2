-- Says that this replica is alive, publishes its state, and returns one row for each live replica, this one included.
-- Returns nothing if the replica's own row is missing or expired; join.sql writes it again.
--
-- `has_seen_us` is whether that replica has read this one's row; see relay/engine/flow/fleet_rate_limit.py. `waits`, in this
-- replica's own row, has what stored_holds.sql would return of the other rows.
--
-- `started_us` and `unserved` decide which replica claims first; see relay/engine/claim/rotation.py.
--
-- `resumed` says how many seconds ago an operator last ended all waits of a destination (resume_now.sql).
--
-- After the clock was set back, the heartbeats of the others lie in the future. They still count here, or the shares of
-- a limit could exceed it. Their `seen_at` is set to now, so that a killed replica expires in time for every reader,
-- including outbox.longest_wait_s() and earlier releases.
--
-- `to_compare`, in this replica's own row, has the destinations that it shares with a replica whose `fingerprint`
-- differs; see relay/engine/fleet/fingerprints.py. The parameter `fingerprints` is null if they have not changed.
--
-- It also ends the pauses whose time is over (pause_set.sql) and returns their destinations as `unpaused`.
-- With `idle` it refreshes the idle flag (idle.sql). `routing_failed` says that route_skipped.sql or route_failed.sql
-- has work, `expiring` that check_expiry.sql may have, and `replaying` that replay_next.sql has. `timer_soon` says that
-- a timer is due while this heartbeat counts. They are read here, so that an idle replica needs no statement for them.
-- The same goes for `read_only`; see relay/runtime/switchover.py.
--
-- locks   this replica's row; destinations, SKIP LOCKED; at the end, the rows of replicas in the future, SKIP LOCKED.
-- index   replica_pkey; destination_pkey; replay_running; expiry_pkey and job_due from their ends, where no deleted
--         rows lie; timer_due. The update changes no index (HOT).
-- order   name.
WITH beat AS (
    UPDATE outbox.replica r
       -- least() ignores NULL, and replaces a time in the future, from which the clock was set back.
       SET seen_at = now(), joined_at = least(r.joined_at, now()), state = %(state)s,
           fingerprint = %(fingerprint)s, fingerprints = coalesce(%(fingerprints)s, r.fingerprints)
     WHERE r.name = %(name)s AND r.seen_at > now() - %(alive)s::interval
    RETURNING r.name, r.joined_at, r.fingerprint, r.destinations
),
redated AS (
    UPDATE outbox.replica r
       SET seen_at = now()
     WHERE r.name = ANY (ARRAY(SELECT k.name
                                 FROM outbox.replica k
                                WHERE k.seen_at > statement_timestamp() + %(alive)s::interval
                                  AND k.name <> %(name)s
                                  FOR UPDATE SKIP LOCKED))
),
ended AS (
    UPDATE outbox.destination d
       SET paused_at = NULL, paused_until = NULL, paused_why = NULL, failing_since = NULL
     WHERE d.name = ANY (ARRAY(SELECT k.name
                                 FROM outbox.destination k
                                WHERE k.paused_until <= now()
                                  FOR UPDATE SKIP LOCKED))
    RETURNING d.name
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(name)s, 'resume', e.name, '{"why": "the pause was limited"}' FROM ended e
        -- The sequence may be behind (sequences.sql), which must not hold up a replica.
        ON CONFLICT (id) DO NOTHING
),
flag AS MATERIALIZED (
    -- Read in the last SELECT, since an unread CTE is not executed.
    -- Compatibility: a replica of schema 9 leaves the value 1 behind, which would never expire.
    SELECT setval('outbox.idle', CASE WHEN %(idle)s::boolean THEN extract(epoch FROM clock_timestamp())::bigint ELSE 0 END) AS value
     WHERE %(idle)s::boolean OR pg_sequence_last_value('outbox.idle') = 1
)
SELECT r.name, r.seen_at >= b.joined_at AS has_seen_us, r.rate_totals,
       (extract(epoch FROM r.started_at) * 1000000)::bigint AS started_us,
       CASE WHEN r.destinations = b.destinations THEN '{}'
            ELSE ARRAY(SELECT unnest(b.destinations) EXCEPT SELECT unnest(r.destinations))
       END AS unserved,
       CASE WHEN r.name = b.name
            THEN (SELECT jsonb_agg(jsonb_build_array(s.key, s.value -> 'until', s.value -> 'since', s.value -> 'server'))
                    FROM outbox.replica o
                   CROSS JOIN LATERAL jsonb_each(o.state) s
                   WHERE o.name <> b.name AND s.value ->> 'breaker' = 'held'
                     AND (s.value ->> 'until')::float8 > date_part('epoch', now())
                     AND NOT EXISTS (SELECT
                                       FROM outbox.destination d
                                      WHERE d.name = s.key AND d.resumed_at <= clock_timestamp()
                                        AND d.resumed_at > coalesce(to_timestamp((s.value ->> 'since')::float8),
                                                                    o.seen_at - %(alive)s::interval)))
       END AS waits,
       CASE WHEN r.name = b.name
            THEN ARRAY(SELECT unnest(o.destinations)
                         FROM outbox.replica o
                        WHERE o.seen_at > now() - %(alive)s::interval AND o.name <> b.name
                          AND o.fingerprint <> b.fingerprint
                    INTERSECT
                       SELECT unnest(r.destinations)
                        ORDER BY 1)
       END AS to_compare,
       ARRAY(SELECT e.name FROM ended e) AS unpaused,
       (SELECT jsonb_object_agg(d.name, extract(epoch FROM now() - d.resumed_at))
          FROM outbox.destination d
         WHERE d.resumed_at <= now()) AS resumed,
       (SELECT f.value FROM flag f) AS idle,
       EXISTS (SELECT FROM outbox.routing_failure)
       OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'pending' AND j.destination IS NULL) AS routing_failed,
       (SELECT max(e.check_at) FROM outbox.expiry e) IS NOT NULL AS expiring,
       EXISTS (SELECT FROM outbox.replay p WHERE p.ended_at IS NULL) AS replaying,
       ((SELECT min(t.run_at) FROM outbox.timer t WHERE t.failed_at IS NULL) < now() + %(alive)s::interval)
       IS TRUE AS timer_soon,
       (SELECT \ir read_only_default.sql
       ) AS read_only
  FROM beat b
  JOIN outbox.replica r ON r.seen_at > now() - %(alive)s::interval
 ORDER BY r.name
