-- Copies the next jobs of a backfill. Returns the number of jobs scanned and copied.
--
-- locks   the backfill's row, so two processes take turns.
-- index   job_pkey for the source's jobs, job_due for those already routed, in outbox.copy_jobs.
-- order   id.
SELECT c.scanned, c.copied FROM outbox.copy_jobs(%(destination)s, %(batch_size)s::integer) AS c
