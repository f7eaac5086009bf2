-- Copies a backfill's next batch of jobs. Returns the numbers of jobs scanned and copied.
--
-- locks   the backfill's row, which serializes concurrent runs.
-- index   in outbox.copy_jobs: job_pkey for the source's jobs, job_due and job_lane for the destination's jobs.
-- order   position.
SELECT c.scanned, c.copied FROM outbox.copy_jobs(%(destination)s, %(batch_size)s::integer) AS c
