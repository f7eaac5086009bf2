-- The time at which the oldest remaining finished job ended; null if there is none.
--
-- locks   none.
-- index   job_finished.
SELECT min(j.finished_at) FROM outbox.job j WHERE j.status IN ('done', 'discarded')
