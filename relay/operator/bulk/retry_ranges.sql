-- Lists the non-empty ranges of the index job_due. A range contains either the first attempts or the retries of one
-- destination and priority. Returns up to `cap` ranges after the cursor `after_*`. If `only` is not null, the scan
-- stops at the first range of any other destination, and includes that range.
--
-- locks   none.
-- index   job_due, as a skip scan that reads the first row of each range; see first_due.sql.
-- order   index order.
WITH RECURSIVE range_start AS (
    SELECT %(after_destination)s::text AS destination, %(after_priority)s::smallint AS priority,
           %(after_retry)s::boolean AS retries, 0 AS ordinal
     UNION ALL
    SELECT n.*, f.ordinal + 1
      FROM range_start f
     CROSS JOIN LATERAL (
           SELECT j.destination, j.priority, j.attempts > 0 AS retries
             FROM outbox.job j
            WHERE j.status = 'pending'
              AND (j.destination, j.priority, (j.attempts > 0)) > (f.destination, f.priority, f.retries)
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1
           ) n
     WHERE f.ordinal < %(cap)s::integer AND coalesce(f.destination = %(only)s::text, true)
)
SELECT f.destination, f.priority, f.retries FROM range_start f WHERE f.ordinal > 0 ORDER BY f.ordinal
