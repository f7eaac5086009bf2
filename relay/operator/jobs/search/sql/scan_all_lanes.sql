-- Scans the jobs in all lanes. A lane is the queue of one entity's jobs for one destination.
--
-- locks   none.
-- index   job_lane; attempt_pkey.
-- order   destination, entity_key, id.
WITH batch AS MATERIALIZED (
    SELECT \ir batch_columns.sql, \ir past_destination.sql AS past_end,
           row_number() OVER (ORDER BY j.destination, j.entity_key, j.id) AS ordinal
      FROM outbox.job j
     WHERE j.holds_lane AND j.entity_key IS NOT NULL
       AND (j.destination, j.entity_key, j.id)
           > (%(after_destination)s::text, %(after_entity_key)s::text, %(after_id)s::bigint)
     ORDER BY j.destination, j.entity_key, j.id
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
