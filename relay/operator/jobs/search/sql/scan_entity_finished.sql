-- Scans an entity's done and discarded jobs. Requires the index job_entity.
--
-- locks   none.
-- index   job_entity; attempt_pkey.
-- order   id, ascending or `descending`.
WITH batch AS MATERIALIZED (
    (SELECT \ir batch_columns_by_id.sql
       FROM outbox.job j
      CROSS JOIN \ir prefer_index_order.sql
      WHERE %(descending)s::boolean AND j.status IN ('done', 'discarded')
        AND (j.entity_key, j.id) < (%(entity_key)s::text, %(after_id)s::bigint) AND j.entity_key >= %(entity_key)s::text
      ORDER BY j.entity_key DESC, j.id DESC
      LIMIT %(batch_size)s::integer)
     UNION ALL
    (SELECT \ir batch_columns_by_id.sql
       FROM outbox.job j
      CROSS JOIN \ir prefer_index_order.sql
      WHERE NOT %(descending)s::boolean AND j.status IN ('done', 'discarded')
        AND (j.entity_key, j.id) > (%(entity_key)s::text, %(after_id)s::bigint) AND j.entity_key <= %(entity_key)s::text
      ORDER BY j.entity_key, j.id
      LIMIT %(batch_size)s::integer)
),
\ir batch_result.sql
