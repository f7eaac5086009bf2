-- The destinations and priorities that have pending jobs with a failed attempt. A `destination` that is null matches
-- everything, and `ep.*` all endpoints. The steps cover only the destination, if it is a single one.
--
-- locks   none.
-- index   job_due, in steps from the first row of one range to the first row of the next; see first_due.sql.
-- order   that of the index.
WITH RECURSIVE front AS (
    (SELECT j.destination, j.priority, j.attempts > 0 AS retries
       FROM outbox.job j
      WHERE j.status = 'pending' AND j.destination >= coalesce(nullif(%(destination)s::text, 'ep.*'), '')
      ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
      LIMIT 1)
     UNION ALL
    SELECT n.*
      FROM front f
     CROSS JOIN LATERAL (
           SELECT j.destination, j.priority, j.attempts > 0 AS retries
             FROM outbox.job j
            WHERE j.status = 'pending'
              AND (j.destination, j.priority, (j.attempts > 0)) > (f.destination, f.priority, f.retries)
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1
           ) n
     WHERE coalesce(f.destination = nullif(%(destination)s::text, 'ep.*'), true)
)
SELECT f.destination, f.priority
  FROM front f
 WHERE f.retries
   AND (%(destination)s::text IS NULL OR f.destination = %(destination)s::text
        OR (%(destination)s::text = 'ep.*' AND starts_with(f.destination, 'ep.')))
