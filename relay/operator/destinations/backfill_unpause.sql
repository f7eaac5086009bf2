-- Cancels an operator's deferred pause, and writes an audit log entry. While a backfill runs, an operator's pause is
-- stored in the backfill's row and takes effect only when the backfill ends; see pause_set.sql.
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
