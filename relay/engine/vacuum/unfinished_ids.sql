-- The `limit` lowest ids of all unfinished jobs: the full pass from which unfinished.sql continues. It reads the whole
-- backlog, so it runs rarely; see relay/engine/vacuum/positions.py.
--
-- locks   none.
-- index   job_due, job_running and job_lane, each in full, with their dead entries. Without IS TRUE a planner may look
--         for the last statuses in another index, and without OFFSET 0 it may walk the primary key for the order.
-- order   id.
SELECT u.id
  FROM (SELECT j.id FROM outbox.job j WHERE j.status = 'pending' AND NOT starts_with(j.destination, 'ep.')
         UNION ALL
        SELECT j.id FROM outbox.job j WHERE j.status = 'running' AND NOT starts_with(j.destination, 'ep.')
         UNION ALL
        SELECT j.id
          FROM outbox.job j
         WHERE j.holds_lane AND j.entity_key IS NOT NULL AND (j.status IN ('blocked', 'dead')) IS TRUE
           AND NOT starts_with(j.destination, 'ep.')
        OFFSET 0) u
 ORDER BY u.id
 LIMIT %(limit)s
