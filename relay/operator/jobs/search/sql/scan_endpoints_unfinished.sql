-- Scans the pending, running or blocked jobs of a tenant's endpoints (`destinations`), for the caller to sort. The scan
-- cannot be continued from a cursor, so the result is only useful if the jobs fit in one batch.
--
-- locks   none.
-- index   job_due, job_running or job_lane, depending on `status`; attempt_pkey.
-- order   none.
WITH batch AS MATERIALIZED (
    SELECT u.*, u.id AS ordinal, false AS past_end
      FROM unnest(%(destinations)s::text[]) AS d (name)
     CROSS JOIN LATERAL (
           (SELECT \ir batch_columns.sql
              FROM outbox.job j
             WHERE %(status)s::text = 'pending' AND j.status = 'pending' AND j.destination = d.name
             ORDER BY j.priority, (j.attempts > 0), j.run_at, j.id
             LIMIT %(batch_size)s::integer)
            UNION ALL
           (SELECT \ir batch_columns.sql
              FROM outbox.job j
             WHERE %(status)s::text = 'running' AND j.status = 'running' AND j.destination = d.name
             ORDER BY j.entity_key
             LIMIT %(batch_size)s::integer)
            UNION ALL
           (SELECT \ir batch_columns.sql
              FROM outbox.job j
             WHERE %(status)s::text = 'blocked' AND j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = d.name
             ORDER BY j.entity_key, j.id
             LIMIT %(batch_size)s::integer)
           ) u
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
