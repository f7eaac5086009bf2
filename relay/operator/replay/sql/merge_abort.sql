-- Aborts a merge that has not moved a job, and records the operation. Returns a row if it is aborted now. Then
-- merge_undo.sql removes its copies.
--
-- locks   the backfill's row. It waits for a step that copies jobs.
-- index   backfill_pkey.
WITH aborted AS (
    UPDATE outbox.backfill b
       SET aborted_at = now(), phase = 'undo'
     WHERE b.destination = %(destination)s AND b.phase IN ('check', 'copy', 'undo')
    RETURNING b.destination
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'backfill abort', a.destination,
           jsonb_strip_nulls(jsonb_build_object('merge', true, 'why', %(why)s::text))
      FROM aborted a
)
SELECT a.destination FROM aborted a
