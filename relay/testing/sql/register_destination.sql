-- Registers a destination if it is missing. If `reset` is true, also clears any state left by an earlier test, such as
-- a pause caused by a 410 response.
--
-- locks   the destination's row.
-- index   destination_pkey.
INSERT INTO outbox.destination AS d (name, topics)
SELECT %(name)s, %(topics)s::text[]
 WHERE %(reset)s OR NOT EXISTS (SELECT FROM outbox.destination k WHERE k.name = %(name)s)
    ON CONFLICT (name) DO UPDATE
       SET topics = excluded.topics, on_dead = excluded.on_dead, retired_at = NULL,
           paused_at = NULL, paused_until = NULL, paused_why = NULL, failing_since = NULL
