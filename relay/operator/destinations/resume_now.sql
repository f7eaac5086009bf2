-- Signals all replicas to stop waiting for a destination's circuit breaker or Retry-After, and writes an audit log
-- entry. Replicas read `resumed_at` in heartbeat.sql. The caller then runs wake.sql, so that they do not wait for their
-- next scheduled heartbeat.
--
-- locks   the destination's row.
-- index   destination_pkey.
WITH resumed AS (
    INSERT INTO outbox.destination AS d (name, resumed_at)
    VALUES (%(name)s, now())
        ON CONFLICT (name) DO UPDATE SET resumed_at = excluded.resumed_at
    RETURNING d.name
)
INSERT INTO outbox.operation (actor, verb, destination, detail)
SELECT %(actor)s::text, 'resume', r.name, jsonb_strip_nulls(jsonb_build_object('now', true, 'why', %(why)s::text))
  FROM resumed r
