-- Aborts a merge (a backfill of an already registered destination), and writes an audit entry. Returns no row if the
-- merge has reached its `move` phase, when it can no longer be aborted. merge_undo.sql then removes the copies.
--
-- locks   the backfill's row. Waits for any batch being copied.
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
