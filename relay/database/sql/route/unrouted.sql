-- Counts the unrouted jobs, up to `cap`.
--
-- locks   none.
-- index   job_unrouted.
SELECT count(*)::integer FROM (SELECT FROM outbox.job j WHERE j.status = 'unrouted' LIMIT %(cap)s) c
