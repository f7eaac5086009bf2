-- Resumes a paused destination and writes an audit log entry. Returns the name if the destination was paused. Does
-- nothing while the destination is being backfilled.
--
-- locks   the destination's row.
-- index   destination_pkey; backfill_pkey.
WITH resumed AS (
    UPDATE outbox.destination
       SET paused_at = NULL, paused_until = NULL, paused_why = NULL, failing_since = NULL
     WHERE name = %(name)s AND paused_at IS NOT NULL
       AND NOT EXISTS (SELECT FROM outbox.backfill b WHERE b.destination = %(name)s AND b.ended_at IS NULL)
    RETURNING name
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'resume', r.name, jsonb_strip_nulls(jsonb_build_object('why', %(why)s::text))
      FROM resumed r
)
SELECT r.name FROM resumed r
