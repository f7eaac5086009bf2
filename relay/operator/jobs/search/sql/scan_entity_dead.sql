-- Scans an entity's dead letters. Requires the optional index job_dead_entity.
--
-- locks   none.
-- index   job_dead_entity; attempt_pkey.
-- order   destination, id.
WITH batch AS MATERIALIZED (
    SELECT \ir batch_columns.sql, \ir past_destination.sql AS past_end,
           row_number() OVER (ORDER BY j.entity_key, j.destination, j.id) AS ordinal
      FROM outbox.job j
     CROSS JOIN \ir prefer_index_order.sql
     WHERE j.status = 'dead' AND j.entity_key <> '' AND j.entity_key <= %(entity_key)s::text
       AND (j.entity_key, j.destination, j.id)
           > (%(entity_key)s::text, %(after_destination)s::text, %(after_id)s::bigint)
     ORDER BY j.entity_key, j.destination, j.id
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
