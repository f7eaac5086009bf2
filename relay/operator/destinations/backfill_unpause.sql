-- Drops the pause that a backfill keeps for its end (pause_set.sql), and records the operation.
--
-- locks   the backfill's row, which waits for a step.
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
