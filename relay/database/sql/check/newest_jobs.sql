-- The lowest and the highest id of the newest `jobs` jobs; null if there is no job.
--
-- locks   none.
-- index   job_pkey, backwards.
SELECT min(n.id) AS first, max(n.id) AS last FROM (SELECT j.id FROM outbox.job j ORDER BY j.id DESC LIMIT %(jobs)s) n
