-- Scans an entity's job queues (lanes) at the given `destinations`, merged by id.
--
-- locks   none.
-- index   job_lane, up to one batch per destination; attempt_pkey.
-- order   id, ascending or `descending`.
WITH batch AS MATERIALIZED (
    SELECT l.*
      FROM unnest(%(destinations)s::text[]) AS d (name)
     CROSS JOIN LATERAL (
           (SELECT \ir batch_columns_by_id.sql
              FROM outbox.job j
             WHERE %(descending)s::boolean AND j.holds_lane AND j.destination = d.name
               AND (j.entity_key, j.id) < (%(entity_key)s::text, %(after_id)s::bigint)
               AND j.entity_key >= %(entity_key)s::text
             ORDER BY j.entity_key DESC, j.id DESC
             LIMIT %(batch_size)s::integer)
            UNION ALL
           (SELECT \ir batch_columns_by_id.sql
              FROM outbox.job j
             WHERE NOT %(descending)s::boolean AND j.holds_lane AND j.destination = d.name
               AND (j.entity_key, j.id) > (%(entity_key)s::text, %(after_id)s::bigint)
               AND j.entity_key <= %(entity_key)s::text
             ORDER BY j.entity_key, j.id
             LIMIT %(batch_size)s::integer)
           ) l
     ORDER BY l.ordinal
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
