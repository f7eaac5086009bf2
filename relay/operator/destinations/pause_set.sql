-- Pauses a destination on all replicas, replacing the reason and end time of any earlier pause. Writes an audit log
-- entry unless both are unchanged or `actor` is null. The pause ends at `until` (heartbeat.sql) or, if that is null,
-- when resume.sql runs.
--
-- A running backfill has its own pause, which must last until the backfill ends. In that case the operator's pause is
-- stored in the backfill's row, and takes effect afterward.
--
-- Returns whether anything changed.
--
-- locks   the destination's row, after destination_lock.sql; then the backfill's row, waiting for a backfill batch in
--         progress.
-- index   destination_pkey; backfill_pkey.
WITH requested AS (
    SELECT %(why)s::text AS why, %(until)s::timestamptz AS until
),
pause AS MATERIALIZED (
    SELECT d.name, a.why, a.until, b.destination IS NOT NULL AS backfilled,
           (a.why, a.until) IS DISTINCT FROM (e.why, e.until) AS changed
      FROM requested a
      JOIN outbox.destination d ON d.name = %(name)s
      LEFT JOIN outbox.backfill b ON b.destination = d.name AND b.ended_at IS NULL
     CROSS JOIN LATERAL (
           SELECT CASE WHEN b.destination IS NULL THEN d.paused_why ELSE b.pause_why END AS why,
                  CASE WHEN b.destination IS NULL THEN d.paused_until ELSE b.pause_until END AS until
           ) e
),
paused AS (
    UPDATE outbox.destination d
       SET paused_at = coalesce(d.paused_at, now()),
           paused_until = CASE WHEN NOT p.backfilled THEN p.until END,
           paused_why = p.why
      FROM pause p
     WHERE d.name = p.name AND p.changed AND (NOT p.backfilled OR d.paused_at IS NULL)
),
stored_in_backfill AS (
    UPDATE outbox.backfill b
       SET pause_why = p.why, pause_until = p.until
      FROM pause p
     WHERE b.destination = p.name AND p.changed AND p.backfilled
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'pause', p.name, jsonb_build_object('why', p.why)
      FROM pause p
     WHERE p.changed AND %(actor)s::text IS NOT NULL
)
SELECT p.changed FROM pause p
