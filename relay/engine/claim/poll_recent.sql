-- The destinations that are not paused and have a due job among the newest `limit` jobs. Unlike that of first_due.sql,
-- its cost does not depend on how many destinations have a backlog.
--
-- locks   none.
-- index   job_pkey, backwards from its end.
-- order   none.
SELECT n.destination
  FROM (SELECT j.destination, j.status, j.run_at FROM outbox.job j ORDER BY j.id DESC LIMIT %(limit)s) n
 WHERE n.status = 'pending' AND n.run_at <= now()
   AND NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = n.destination AND d.paused_at IS NOT NULL)
 GROUP BY n.destination
