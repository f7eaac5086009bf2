-- Counts, up to `cap`, the jobs for rows that could not be captured. Their `destination`, capture-fault, is not served
-- by any replica, so they always stay pending.
--
-- locks   none.
-- index   job_due.
SELECT count(*)::integer
  FROM (SELECT
          FROM outbox.job j
         WHERE j.status = 'pending' AND j.destination = %(destination)s
         ORDER BY j.priority, j.attempts > 0, j.run_at, j.id
         LIMIT %(cap)s) c
