-- Scans an entity's job queues (lanes) at the given `destinations`, one after another.
--
-- locks   none.
-- index   job_lane, up to one batch per destination; attempt_pkey.
-- order   destination, id.
WITH batch AS MATERIALIZED (
    SELECT \ir batch_columns.sql, \ir past_destination.sql AS past_end,
           row_number() OVER (ORDER BY j.destination, j.id) AS ordinal
      FROM unnest(%(destinations)s::text[]) AS d (name)
     CROSS JOIN LATERAL (
           SELECT k.*
             FROM outbox.job k
            WHERE k.holds_lane AND k.destination = d.name AND k.entity_key <= %(entity_key)s::text
              AND (k.entity_key, k.id)
                  > (%(entity_key)s::text,
                     CASE WHEN d.name = %(after_destination)s::text THEN %(after_id)s::bigint ELSE 0 END)
            ORDER BY k.entity_key, k.id
            LIMIT %(batch_size)s::integer
           ) j
     WHERE d.name >= %(after_destination)s::text
     ORDER BY j.destination, j.id
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
