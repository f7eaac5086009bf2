-- Retires destinations by name and writes audit log entries. New jobs are no longer routed to them, but their existing
-- jobs are kept and still appear in listings.
--
-- locks   the rows, after registry_lock.sql.
-- index   destination_pkey.
-- order   audit log entries by name.
WITH retired AS (
    UPDATE outbox.destination
       SET retired_at = now(), generation = %(generation)s
     WHERE name = ANY (%(names)s) AND retired_at IS NULL
    RETURNING name
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'retire', r.name, jsonb_build_object('generation', %(generation)s::bigint)
      FROM retired r
     ORDER BY r.name
)
SELECT r.name FROM retired r
