-- Copies the jobs that merge_missing.sql has found.
--
-- locks   the backfill's row, after merge_lock.sql.
-- index   job_pkey, in outbox.copy_missing_jobs.
SELECT outbox.copy_missing_jobs(%(destination)s, %(scanned_ids)s::bigint[], %(ids)s::bigint[], %(late_ids)s::bigint[])
