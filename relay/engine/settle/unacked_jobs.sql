-- Finds the jobs that a claim or settle started, after this replica ran out of memory reading that statement's result.
-- The jobs were never sent, so the caller makes them pending again with settle.sql. Only the columns needed for that
-- are returned.
--
-- locks   None.
-- index   A full scan of job_running, which contains only the jobs in flight.
-- order   None.
SELECT j.id, j.destination, j.entity_key, j.attempts, j.claims, j.locked_by
  FROM outbox.job j
 WHERE j.status = 'running' AND j.locked_by = ANY (%(locked_by)s::text[])
