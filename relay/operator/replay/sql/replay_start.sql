-- Starts a replay and records the operation. Returns no row if another replay of the destination runs, or
-- a backfill that copies or moves its jobs.
--
-- locks   none that lasts. It waits for a transaction that starts a replay of the same destination.
-- index   replay_running.
WITH started AS (
    INSERT INTO outbox.replay (destination, topic, entity_key, since, until, job_limit, rate_per_s, refused, actor, why,
                               collected_up_to)
    SELECT %(destination)s, %(topic)s, %(entity_key)s, %(since)s, %(until)s, %(job_limit)s, %(rate_per_s)s,
           %(refused)s, %(actor)s, %(why)s,
           -- Exclusive, while `since` is inclusive.
           %(since)s::timestamptz - interval '1 us'
     WHERE NOT EXISTS (SELECT
                         FROM outbox.backfill b
                        WHERE %(destination)s IN (b.source, b.destination) AND b.ended_at IS NULL)
        ON CONFLICT (destination) WHERE ended_at IS NULL DO NOTHING
    RETURNING id, actor, destination, since, until, why
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT s.actor, 'replay', s.destination,
           jsonb_strip_nulls(jsonb_build_object('replay', s.id, 'since', s.since, 'until', s.until, 'why', s.why))
      FROM started s
)
SELECT s.id FROM started s
