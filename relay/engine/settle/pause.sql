-- A replica pauses a destination for every replica and records the operation. Claims read this table in their own
-- statement. The backlog is kept, and resume.sql ends the pause.
--
-- Returns the name if the destination was not paused before. Otherwise nothing changes: a receiver may answer many jobs
-- with 410, and the first reason is the one to show. For an operator's pause, see pause_set.sql.
--
-- locks   the destination's row.
-- index   destination_pkey.
WITH paused AS (
    INSERT INTO outbox.destination AS d (name, paused_at, paused_why)
    VALUES (%(name)s, now(), %(why)s)
        ON CONFLICT (name) DO UPDATE
           SET paused_at = now(), paused_until = NULL, paused_why = excluded.paused_why
         WHERE d.paused_at IS NULL
    RETURNING d.name, d.paused_why
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'pause', p.name, jsonb_build_object('why', p.paused_why)
      FROM paused p
        -- The sequence may be behind (sequences.sql), which must not hold up a replica.
        ON CONFLICT (id) DO NOTHING
)
SELECT p.name FROM paused p
