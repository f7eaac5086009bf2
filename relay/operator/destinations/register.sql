-- Upserts the configured destinations, reactivating any that are retired. Writes an audit log entry if anything other
-- than the generation changes. Skips destinations that are being backfilled.
--
-- locks   the destination rows, after registry_lock.sql, so that this statement's snapshot shows their previous state.
-- index   destination_pkey; backfill_pkey.
-- order   audit log entries by name. Without ORDER BY, their order would depend on the join plan.
WITH registered AS (
    INSERT INTO outbox.destination AS d (name, topics, on_dead, generation)
    SELECT r.name, ARRAY(SELECT jsonb_array_elements_text(r.topics)), r.on_dead, %(generation)s
      FROM unnest(%(names)s::text[], %(topics)s::jsonb[], %(on_dead)s::text[]) AS r (name, topics, on_dead)
     WHERE NOT EXISTS (SELECT FROM outbox.backfill b WHERE b.destination = r.name AND b.ended_at IS NULL)
        ON CONFLICT (name) DO UPDATE
           SET topics = excluded.topics,
               on_dead = excluded.on_dead,
               generation = excluded.generation,
               registered_at = now(),
               retired_at = NULL
         WHERE (d.topics, d.on_dead, d.generation, d.retired_at)
               IS DISTINCT FROM (excluded.topics, excluded.on_dead, excluded.generation, NULL::timestamptz)
    RETURNING d.name, d.topics, d.on_dead, d.generation
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'register', r.name,
           jsonb_build_object('topics', r.topics, 'on_dead', r.on_dead, 'generation', r.generation)
      FROM registered r
     WHERE NOT EXISTS (SELECT
                         FROM outbox.destination b
                        WHERE b.name = r.name AND b.retired_at IS NULL
                          AND (b.topics, b.on_dead) = (r.topics, r.on_dead))
     ORDER BY r.name
)
SELECT r.name FROM registered r
