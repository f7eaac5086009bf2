-- Starts a merge (a backfill of an already registered destination): pauses the destination, updates its registration
-- from the configuration, and writes an audit entry. An existing pause is saved in the backfill's row, to be restored
-- at the end. Does nothing if the destination already has a backfill.
--
-- locks   the destination's row, after registry_lock.sql and destination_lock.sql. Producers are not blocked.
-- index   destination_pkey; backfill_pkey.
WITH started AS (
    INSERT INTO outbox.backfill (destination, source, topic, since, next_id, last_id, registered_at, phase, pause_why,
                                 pause_until)
    SELECT d.name, %(source)s, %(topic)s, %(since)s, 0, 0, now(), 'check', d.paused_why, d.paused_until
      FROM outbox.destination d
     WHERE d.name = %(destination)s
        ON CONFLICT (destination) DO NOTHING
    RETURNING destination, source
),
paused AS (
    UPDATE outbox.destination d
       SET topics = %(topics)s,
           on_dead = %(on_dead)s,
           generation = %(generation)s,
           retired_at = NULL,
           paused_at = coalesce(d.paused_at, now()),
           paused_until = NULL,
           paused_why = format('being backfilled from %%s; if that was interrupted, see `relay check`', s.source)
      FROM started s
     WHERE d.name = s.destination
)
INSERT INTO outbox.operation (actor, verb, destination, detail)
SELECT %(actor)s::text, 'backfill', s.destination,
       jsonb_strip_nulls(jsonb_build_object('from', s.source, 'why', %(why)s::text))
  FROM started s
