-- Records one replica's deliveries and failures since its last heartbeat. Triggers emit the resulting relay events.
--
-- Each element of `outcomes` is either a delivery, with `delivered_ago_s`, or a decision from health_decision.py. In a
-- decision, `error` describes the last failure that counts against the receiver, if any, and `bad_jobs` lists the
-- poison jobs that have failed since the last delivery.
--
-- Returns the name and pause reason of each destination that must be paused because it has been failing for
-- `pause_after_s`. A row with a null reason instead means that the destination was locked, so a delivery could not
-- clear its failing state.
--
-- locks   the destinations that change, SKIP LOCKED (the next heartbeat retries); the reported rows of last_delivery.
-- index   destination_pkey; last_delivery_pkey. The update of last_delivery changes no index (HOT).
-- order   name, so that two replicas cannot deadlock.
WITH reported AS MATERIALIZED (
    SELECT o.name, o.error, o.bad_jobs, now() - o.delivered_ago_s * interval '1 s' AS sent_at,
           now() - o.failing_after_s * interval '1 s' AS failing_before,
           now() - o.pause_after_s * interval '1 s' AS pause_before
      FROM jsonb_to_recordset(%(outcomes)s::jsonb)
           AS o (name text, delivered_ago_s float8, error text, bad_jobs bigint[], failing_after_s float8,
                 pause_after_s float8)
),
stored AS (
    INSERT INTO outbox.last_delivery AS l (destination, sent_at, bad_jobs)
    SELECT r.name, coalesce(r.sent_at, 'epoch'), coalesce(r.bad_jobs, '{}')
      FROM reported r
     WHERE r.sent_at IS NOT NULL OR r.bad_jobs IS NOT NULL
     ORDER BY r.name
        ON CONFLICT (destination) DO UPDATE
       -- least() discards a future timestamp, which is left over if the clock was set back.
       SET sent_at = greatest(least(l.sent_at, clock_timestamp()), excluded.sent_at), bad_jobs = excluded.bad_jobs
),
outcome AS MATERIALIZED (
    SELECT r.* FROM reported r WHERE r.sent_at IS NOT NULL OR r.error IS NOT NULL
),
changed AS MATERIALIZED (
    SELECT d.name, o.error, CASE WHEN o.error IS NOT NULL THEN coalesce(d.failing_since, now()) END AS failing_since,
           o.error IS NOT NULL AND (d.failing OR coalesce(d.failing_since, now()) <= o.failing_before) AS failing
      FROM outcome o
     CROSS JOIN LATERAL (
           SELECT k.name, k.failing_since, k.failing
             FROM outbox.destination k
            WHERE k.name = o.name
              AND CASE WHEN o.error IS NULL THEN k.failing OR k.failing_since IS NOT NULL
                       ELSE k.failing_since IS NULL OR (NOT k.failing AND k.failing_since <= o.failing_before) END
              FOR UPDATE SKIP LOCKED
           ) d
),
written AS (
    UPDATE outbox.destination d
       SET failing_since = c.failing_since, failing_why = c.error, failing = c.failing
      FROM changed c
     WHERE d.name = c.name
)
SELECT d.name, to_char(d.failing_since AT TIME ZONE 'UTC', '"no delivery since" YYYY-MM-DD HH24:MI:SS"Z: "') || o.error
  FROM outcome o
  JOIN outbox.destination d ON d.name = o.name
 WHERE CASE WHEN o.error IS NULL THEN (d.failing OR d.failing_since IS NOT NULL)
                                       AND NOT EXISTS (SELECT FROM changed c WHERE c.name = o.name)
            ELSE d.failing_since <= o.pause_before AND d.paused_at IS NULL END
