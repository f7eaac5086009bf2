-- Applies the shared pauses of the other databases to the destinations that are not paused yet.
--
-- locks   the destinations' rows, after membership_write.sql.
-- index   destination_pkey; shared_pause_pkey.
-- order   name.
WITH paused AS (
    INSERT INTO outbox.destination AS d (name, paused_at, paused_why, paused_until)
    SELECT p.name, now(), p.why, p.until
      FROM jsonb_to_recordset(%(pauses)s) AS p (name text, why text, until timestamptz)
     ORDER BY p.name
        ON CONFLICT (name) DO UPDATE
       SET paused_at = excluded.paused_at, paused_why = excluded.paused_why, paused_until = excluded.paused_until
     WHERE d.paused_at IS NULL
    RETURNING d.name, d.paused_at, d.paused_why
),
shared AS (
    INSERT INTO outbox.shared_pause (destination, paused_at) SELECT p.name, p.paused_at FROM paused p
        ON CONFLICT (destination) DO UPDATE SET paused_at = excluded.paused_at, covered_why = NULL
)
INSERT INTO outbox.operation (actor, verb, destination, detail)
SELECT %(actor)s::text, 'pause', p.name, jsonb_build_object('why', p.paused_why) FROM paused p ORDER BY p.name
    -- The id sequence may lag behind the table. A duplicate id must not keep the database from being served.
    ON CONFLICT (id) DO NOTHING
