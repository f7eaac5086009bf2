-- Records which destinations fail, from what one replica has seen since its last heartbeat. `errors` has null for a
-- destination to which a job was delivered, and otherwise the error of the last attempt. Triggers write the events.
--
-- Returns the destinations that have to be paused, since they have been failing for `pause_after_s`, and the reasons. A
-- null reason means that the destination was locked and its delivery could not be recorded.
--
-- locks   the destinations that change, SKIP LOCKED: the next heartbeat tries again.
-- index   destination_pkey.
WITH outcome AS MATERIALIZED (
    SELECT o.name, o.error, now() - o.failing_after_s * interval '1 s' AS failing_before,
           now() - o.pause_after_s * interval '1 s' AS pause_before
      FROM unnest(%(names)s::text[], %(errors)s::text[], %(failing_after_s)s::float8[], %(pause_after_s)s::float8[])
           AS o (name, error, failing_after_s, pause_after_s)
),
changed AS MATERIALIZED (
    SELECT d.name, o.error, CASE WHEN o.error IS NOT NULL THEN coalesce(d.failing_since, now()) END AS failing_since,
           o.error IS NOT NULL AND (d.failing OR coalesce(d.failing_since <= o.failing_before, false)) AS failing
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
