-- Marks this replica as alive, publishes its state, and returns one row per live replica, including this one. Returns
-- no rows if this replica's row is missing or expired, in which case the caller runs join.sql.
--
-- Side effects:
-- - Ends timed pauses (pause_set.sql) that have expired, and returns their destinations as `unpaused`.
-- - Refreshes the idle flag (idle.sql) if the parameter `idle` is true.
-- - Stores the parameter `fingerprints`, unless it is null, which means unchanged.
-- - Resets any `seen_at` that is more than `alive` in the future because the clock was set back, so that a killed
--   replica expires on time for every reader, including outbox.longest_wait_s(). Such replicas still count as live
--   here, or the replicas' shares of a rate limit could add up to more than the limit.
--
-- Columns that describe each replica:
-- - `has_seen_us`: whether that replica has read this replica's row. See relay/engine/flow/fleet_rate_limit.py.
-- - `started_us`, `unserved`: used to decide which replica claims first. See relay/engine/claim/rotation.py.
--
-- Columns that are set only in this replica's own row:
-- - `waits`: the Retry-After holds stored by other replicas, as in stored_holds.sql.
-- - `to_compare`: the destinations that are also served by a replica with a different configuration `fingerprint`. See
--   relay/engine/fleet/fingerprints.py.
--
-- Columns that are the same in every row. They are read here so that an idle replica needs no other statements:
-- - `resumed`: per destination, the seconds since an operator last canceled its holds and backoff (resume_now.sql).
-- - `routing_failed`: route_skipped.sql or route_failed.sql has work.
-- - `has_unlisted`: unpark.sql may have work.
-- - `expiring`: check_expiry.sql may have work.
-- - `replaying`: replay_next.sql has work.
-- - `timer_soon`: a timer is due before this heartbeat expires.
-- - `has_query_captures`: capture_poll.sql may find work.
-- - `read_only`: the database is read-only by default. See relay/runtime/switchover.py.
-- - `blocks_producers`: the database is read-only by default, and no producer's role overrides that.
--
-- locks   this replica's row; destinations, SKIP LOCKED; last, replicas with a future `seen_at`, SKIP LOCKED.
-- index   replica_pkey; destination_pkey; replay_running; timer_due; expiry_pkey and job_due, read from the end that
--         has no dead tuples. outbox.query_capture is scanned. The update changes no index (HOT).
-- order   name.
WITH beat AS (
    UPDATE outbox.replica r
       -- least() ignores NULL, and discards a future timestamp, which is left over if the clock was set back.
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
        -- The id sequence may lag behind the table (sequences.sql). A duplicate id must not fail the heartbeat.
        ON CONFLICT (id) DO NOTHING
),
flag AS MATERIALIZED (
    -- The final SELECT references this CTE, because an unreferenced SELECT is not executed.
    SELECT setval('outbox.idle', extract(epoch FROM clock_timestamp())::bigint) AS value WHERE %(idle)s::boolean
),
fence AS MATERIALIZED (
    SELECT \ir read_only_default.sql
           AS read_only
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
       EXISTS (SELECT FROM outbox.unlisted_topic) AS has_unlisted,
       (SELECT max(e.check_at) FROM outbox.expiry e) IS NOT NULL AS expiring,
       EXISTS (SELECT FROM outbox.replay p WHERE p.ended_at IS NULL) AS replaying,
       ((SELECT min(t.run_at) FROM outbox.timer t WHERE t.failed_at IS NULL) < now() + %(alive)s::interval)
       IS TRUE AS timer_soon,
       EXISTS (SELECT FROM outbox.query_capture c WHERE c.removed_at IS NULL) AS has_query_captures,
       (SELECT f.read_only FROM fence f) AS read_only,
       (SELECT f.read_only AND NOT \ir producer_overrides_read_only.sql
          FROM fence f) AS blocks_producers
  FROM beat b
  JOIN outbox.replica r ON r.seen_at > now() - %(alive)s::interval
 ORDER BY r.name
