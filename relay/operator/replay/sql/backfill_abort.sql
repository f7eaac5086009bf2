-- Aborts a backfill: no more jobs are routed to its destination, and retention deletes finished jobs again. Records the
-- operation. Returns a row unless the backfill has ended. Then outbox.undo_backfill removes the destination's jobs.
--
-- locks   the backfill's row, after registry_lock.sql and destination_lock.sql. It waits for a step that copies jobs.
-- index   backfill_pkey; destination_pkey.
WITH aborted AS (
    UPDATE outbox.backfill b
       SET aborted_at = now(), cut_id = NULL
     WHERE b.destination = %(destination)s AND b.ended_at IS NULL
    RETURNING b.destination
),
closed AS (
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
