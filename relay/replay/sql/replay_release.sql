-- Restores the planned due time of the jobs that replay_due.sql postponed (the first job of each entity). Runs once all
-- transactions that might not see these jobs have ended.
--
-- `run_at` is never set in the past, because claims may already have scanned past that position in the index job_due.
--
-- locks   the jobs, waiting if necessary. Their status is rechecked.
-- index   job_pkey.
UPDATE outbox.job j
   SET run_at = greatest(now(), j.scheduled_at)
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'pending' AND j.attempts = 0) IS TRUE
