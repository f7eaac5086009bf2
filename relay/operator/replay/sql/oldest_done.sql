-- The time at which the oldest remaining finished job ended; null if there is none.
--
-- locks   none.
-- index   job_finished.
SELECT (SELECT j.finished_at FROM outbox.job j WHERE j.status IN ('done', 'discarded') ORDER BY j.finished_at LIMIT 1)
