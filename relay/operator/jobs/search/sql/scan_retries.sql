-- Scans the pending retries of one destination and priority, given by `after_destination` and `after_priority`. This
-- scan is planned by relay/operator/bulk/retries.py, not by plan.py.
--
-- locks   none.
-- index   job_due; attempt_pkey.
-- order   run_at, id.
WITH batch AS MATERIALIZED (
    SELECT \ir batch_columns.sql, false AS past_end, row_number() OVER (ORDER BY j.run_at, j.id) AS ordinal
      FROM outbox.job j
     WHERE j.status = 'pending' AND j.destination = %(after_destination)s::text
       AND j.priority = %(after_priority)s::smallint AND (j.attempts > 0) = true
       AND (j.run_at, j.id) > (%(after_run_at)s::timestamptz, %(after_id)s::bigint)
     ORDER BY j.run_at, j.id
     LIMIT %(batch_size)s::integer
),
\ir batch_result.sql
