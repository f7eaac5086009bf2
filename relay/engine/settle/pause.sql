-- Pauses a destination on all replicas, as after a 410 response, and records the pause in outbox.operation. Every claim
-- checks `paused_at`. The destination's jobs are kept, and resume.sql ends the pause. Operators use pause_set.sql.
--
-- Returns the name if the destination was not already paused. An existing pause is left unchanged, because many jobs
-- can get a 410 and the first reason is the one to show.
--
-- locks   The destination's row, then its row in outbox.shared_pause.
-- index   destination_pkey; shared_pause_pkey.
WITH paused AS (
    INSERT INTO outbox.destination AS d (name, paused_at, paused_why)
    VALUES (%(name)s, now(), %(why)s)
        ON CONFLICT (name) DO UPDATE
           SET paused_at = now(), paused_until = NULL, paused_why = excluded.paused_why
         WHERE d.paused_at IS NULL
    RETURNING d.name, d.paused_at, d.paused_why
),
-- Unlike an operator's pause of one database, this pause ends when all databases are resumed.
marked AS (
    INSERT INTO outbox.shared_pause (destination, paused_at, automatic_at)
    SELECT p.name, '-infinity', p.paused_at FROM paused p
        ON CONFLICT (destination) DO UPDATE SET automatic_at = excluded.automatic_at, covered_why = NULL
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'pause', p.name, jsonb_build_object('why', p.paused_why)
      FROM paused p
        -- The id sequence can lag behind the table (see sequences.sql). A duplicate id must not fail the settle.
        ON CONFLICT (id) DO NOTHING
)
SELECT p.name FROM paused p
