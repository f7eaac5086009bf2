-- The running jobs of statements whose result this replica had no memory to read. It has not sent them, and releases
-- them through settle.sql. So this returns no content, and only the columns that a release needs.
--
-- locks   none.
-- index   job_running, in full: it has only the jobs in flight.
-- order   none.
SELECT j.id, j.destination, j.entity_key, j.attempts, j.claims, j.locked_by
  FROM outbox.job j
 WHERE j.status = 'running' AND j.locked_by = ANY (%(locked_by)s::text[])
