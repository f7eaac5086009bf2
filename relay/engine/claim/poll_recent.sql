-- Returns the unpaused destinations that have a due job among the newest `limit` jobs. Unlike first_due.sql, this query
-- costs the same however many destinations have a backlog.
--
-- locks   None.
-- index   job_pkey, backward from the highest id.
-- order   None.
SELECT n.destination
  FROM (SELECT j.destination, j.status, j.run_at FROM outbox.job j ORDER BY j.id DESC LIMIT %(limit)s) n
 WHERE n.status = 'pending' AND n.run_at <= now()
   AND NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = n.destination AND d.paused_at IS NOT NULL)
 GROUP BY n.destination
