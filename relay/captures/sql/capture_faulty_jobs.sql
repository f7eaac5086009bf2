-- Counts the jobs at the destination that nobody serves, up to `cap`. No claim reaches them, so they stay pending.
--
-- locks   none.
-- index   job_due.
SELECT count(*)::integer
  FROM (SELECT
          FROM outbox.job j
         WHERE j.status = 'pending' AND j.destination = %(destination)s
         ORDER BY j.priority, j.attempts > 0, j.run_at, j.id
         LIMIT %(cap)s) c
