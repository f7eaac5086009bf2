-- Scans a tenant's jobs. Requires the index job_tenant, which exists only in installations with endpoints.
--
-- locks   none.
-- index   job_tenant; attempt_pkey.
-- order   id, ascending or `descending`.
WITH batch AS MATERIALIZED (
    (SELECT \ir batch_columns_by_id.sql
       FROM outbox.job j
      WHERE %(descending)s::boolean
        AND (j.tenant, j.id) < (%(tenant)s::text, %(after_id)s::bigint) AND j.tenant >= %(tenant)s::text
      ORDER BY j.tenant DESC, j.id DESC
      LIMIT %(batch_size)s::integer)
     UNION ALL
    (SELECT \ir batch_columns_by_id.sql
       FROM outbox.job j
      WHERE NOT %(descending)s::boolean
        AND (j.tenant, j.id) > (%(tenant)s::text, %(after_id)s::bigint) AND j.tenant <= %(tenant)s::text
      ORDER BY j.tenant, j.id
      LIMIT %(batch_size)s::integer)
),
\ir batch_result.sql
