-- Aborts a backfill and writes an audit entry. Jobs are no longer routed to its destination, and retention resumes
-- deleting finished jobs. Returns a row if there is an unfinished backfill. backfill_undo.sql then removes the
-- destination's jobs.
--
-- locks   the backfill's row, after registry_lock.sql and destination_lock.sql. Waits for any batch being copied.
-- index   backfill_pkey; destination_pkey.
WITH aborted AS (
    UPDATE outbox.backfill b
       SET aborted_at = now(), cut_id = NULL
     WHERE b.destination = %(destination)s AND b.ended_at IS NULL
    RETURNING b.destination
),
unsubscribed AS (
    UPDATE outbox.destination d
       SET topics = '{}', paused_why = 'its backfill is being aborted'
      FROM aborted a
     WHERE d.name = a.destination
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'backfill abort', a.destination, jsonb_strip_nulls(jsonb_build_object('why', %(why)s::text))
      FROM aborted a
)
SELECT a.destination FROM aborted a
