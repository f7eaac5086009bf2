-- Returns the finish time of the oldest retained delivered or discarded job, or null if there is none.
--
-- locks   none.
-- index   job_finished.
SELECT (SELECT j.finished_at FROM outbox.job j WHERE j.status IN ('done', 'discarded') ORDER BY j.finished_at LIMIT 1)
