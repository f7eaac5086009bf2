-- Returns the id range of the newest jobs, or NULLs if there are none. `jobs` is the number of jobs to include.
--
-- locks   none.
-- index   job_pkey, backwards.
SELECT min(n.id) AS first, max(n.id) AS last FROM (SELECT j.id FROM outbox.job j ORDER BY j.id DESC LIMIT %(jobs)s) n
