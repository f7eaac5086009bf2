-- The ids of all unfinished jobs, at most `limit`: the full pass from which unfinished.sql continues.
--
-- locks   none.
-- index   job_due, job_running and job_lane, each in full, with their dead entries. Without IS TRUE a planner may look
--         for the last status in another index.
-- order   none.
SELECT j.id FROM outbox.job j WHERE j.status = 'pending'
 UNION ALL
SELECT j.id FROM outbox.job j WHERE j.status = 'running'
 UNION ALL
SELECT j.id FROM outbox.job j WHERE j.holds_lane AND j.entity_key IS NOT NULL AND (j.status IN ('blocked', 'dead')) IS TRUE
 LIMIT %(limit)s
