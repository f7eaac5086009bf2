-- Deletes the timers with the given keys, and writes an audit log entry for each. Returns the number deleted.
--
-- A timer whose `created_at` differs has been rescheduled since it was selected, so it is kept. For an erasure, the
-- audit log entry omits the timer's name, which may identify a person.
--
-- locks   the rows, SKIP LOCKED: waiting for one while holding others could deadlock with a producer.
-- index   timer_pkey.
-- order   none.
WITH found AS MATERIALIZED (
    SELECT t.tenant, t.topic, t.name
      FROM unnest(%(tenants)s::text[], %(topics)s::text[], %(names)s::text[], %(created)s::timestamptz[])
           AS i (tenant, topic, name, created_at)
     CROSS JOIN LATERAL (
           SELECT k.tenant, k.topic, k.name
             FROM outbox.timer k
            WHERE (k.tenant, k.topic, k.name) = (coalesce(i.tenant, ''), i.topic, i.name)
              AND k.created_at = i.created_at
              FOR UPDATE SKIP LOCKED
           ) t
),
deleted AS (
    DELETE FROM outbox.timer t
     USING found f
     WHERE t.tenant = ANY (ARRAY[f.tenant]) AND t.topic = f.topic AND t.name = f.name
    RETURNING t.tenant, t.topic, t.name, t.run_at, t.destination
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'timer ' || %(verb)s::text, d.destination,
           jsonb_strip_nulls(jsonb_build_object(
               'tenant', nullif(d.tenant, ''), 'topic', d.topic, 'run_at', d.run_at, 'why', %(why)s::text,
               'name', CASE WHEN %(verb)s::text <> 'erase' THEN d.name END))
      FROM deleted d
)
SELECT count(*) AS deleted FROM deleted
