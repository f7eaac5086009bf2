-- Registers a backfill's new destination as paused, and writes an audit entry. Once this commits, jobs are routed to
-- the destination. Does nothing if the backfill was aborted.
--
-- The destination may already have a row without topics, if an operator paused it before it was registered.
--
-- locks   only brief row locks, after registry_lock.sql. Producers are not blocked.
-- index   destination_pkey; backfill_pkey.
WITH registered AS (
    INSERT INTO outbox.destination AS d (name, topics, on_dead, generation, paused_at, paused_why)
    SELECT b.destination, %(topics)s, %(on_dead)s, %(generation)s, now(),
           format('being backfilled from %%s; if that was interrupted, see `relay check`', b.source)
      FROM outbox.backfill b
     WHERE b.destination = %(destination)s AND b.registered_at IS NULL AND b.aborted_at IS NULL
        ON CONFLICT (name) DO UPDATE
           SET topics = excluded.topics,
               on_dead = excluded.on_dead,
               generation = excluded.generation,
               paused_at = coalesce(d.paused_at, excluded.paused_at),
               paused_until = NULL,
               paused_why = excluded.paused_why
    RETURNING name
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'backfill', r.name,
           jsonb_strip_nulls(jsonb_build_object('from', %(source)s::text, 'why', %(why)s::text))
      FROM registered r
)
UPDATE outbox.backfill b SET registered_at = now() FROM registered r WHERE b.destination = r.name
