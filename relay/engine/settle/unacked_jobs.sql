-- Returns the jobs started by a claim or chained by a settle whose result this replica ran out of memory reading. The
-- jobs were never sent, and the caller releases them with settle.sql, so only the columns needed for that are returned.
--
-- locks   None.
-- index   A full scan of job_running, which contains only the jobs in flight.
-- order   None.
SELECT j.id, j.destination, j.entity_key, j.attempts, j.claims, j.locked_by
  FROM outbox.job j
 WHERE j.status = 'running' AND j.locked_by = ANY (%(locked_by)s::text[])
