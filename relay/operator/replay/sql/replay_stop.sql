-- Asks the replicas to stop a replay, and records the operation. Returns no row unless it runs and is not stopping yet.
--
-- locks   the replay's row. It waits for a replica that advances the replay, which is one short transaction.
-- index   replay_pkey.
WITH stopped AS (
    UPDATE outbox.replay r
       SET stopped_at = now()
     WHERE r.id = %(id)s AND r.ended_at IS NULL AND r.stopped_at IS NULL
    RETURNING r.id, r.destination
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'replay stop', s.destination,
           jsonb_strip_nulls(jsonb_build_object('replay', s.id, 'why', %(why)s::text))
      FROM stopped s
)
SELECT s.id FROM stopped s
