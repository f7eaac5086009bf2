-- Counts the unrouted jobs, up to `cap`. Includes pending jobs without a destination, which route_skipped.sql has not
-- yet marked as unrouted.
--
-- locks   none.
-- index   job_unrouted; job_due, for rows without a destination.
SELECT count(*)::integer
  FROM (SELECT FROM outbox.job j WHERE j.status = 'unrouted'
         UNION ALL
        SELECT FROM outbox.job j WHERE j.status = 'pending' AND j.destination IS NULL
         LIMIT %(cap)s) c
