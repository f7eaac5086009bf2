-- Validates the jobs with ids from `first` to `last`, and raises the error of outbox.check_job if one violates a rule
-- in schema/job.sql. Such a row can only be written while triggers are disabled. The destination is validated in the
-- same way as by the trigger job_route_loaded.
--
-- locks   none.
-- index   job_pkey.
SELECT bool_and(outbox.check_job(
           j.status, j.holds_lane, j.attempts, j.claims, j.run_at, j.locked_until, j.finished_at, j.locked_by, j.priority,
           j.max_attempts, j.created_at, j.scheduled_at,
           CASE WHEN j.destination IS NULL AND j.status = 'pending' THEN '*' ELSE nullif(j.destination, '') END,
           j.entity_key, num_nonnulls(j.payload, j.body))) AS possible
  FROM outbox.job j
 WHERE j.id BETWEEN %(first)s::bigint AND %(last)s::bigint
