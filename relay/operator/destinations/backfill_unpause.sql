-- Cancels the operator's pause that would take effect when a running backfill ends (see pause_set.sql), and writes an
-- audit log entry.
--
-- locks   the backfill's row; waits for a backfill batch in progress.
-- index   backfill_pkey.
WITH dropped AS (
    UPDATE outbox.backfill b
       SET pause_why = NULL, pause_until = NULL
     WHERE b.destination = %(name)s AND b.ended_at IS NULL AND b.pause_why IS NOT NULL
    RETURNING b.destination
)
INSERT INTO outbox.operation (actor, verb, destination, detail)
SELECT %(actor)s::text, 'resume', d.destination, jsonb_strip_nulls(jsonb_build_object('why', %(why)s::text))
  FROM dropped d
