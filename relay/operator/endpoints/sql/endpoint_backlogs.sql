-- The waiting and the dead jobs of each of these endpoints. The counts stop at `cap`.
--
-- Blocked jobs are only in job_lane, and unordered ones only in job_due, so `waiting` reads both. Each subquery states
-- the order of its index, and BETWEEN keeps job_pkey out of its plan; see claim.sql.
--
-- locks   none.
-- index   job_due, job_lane, job_dead.
-- order   none.
SELECT e.name, least(%(cap)s, greatest(due.jobs, due.unordered + lanes.jobs)) AS waiting,
       (SELECT count(*)
          FROM (SELECT
                  FROM outbox.job j
                 WHERE j.status = 'dead' AND j.destination BETWEEN e.name AND e.name
                 ORDER BY j.destination, j.id
                 LIMIT %(cap)s) d) AS dead
  FROM unnest(%(names)s::text[]) AS e (name)
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs, count(*) FILTER (WHERE p.entity_key IS NULL) AS unordered
         FROM (SELECT j.entity_key
                 FROM outbox.job j
                WHERE j.status = 'pending' AND j.destination BETWEEN e.name AND e.name
                ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
                LIMIT %(cap)s) p
       ) due
 CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE l.status IN ('pending', 'blocked')) AS jobs
         FROM (SELECT j.status
                 FROM outbox.job j
                WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination BETWEEN e.name AND e.name
                ORDER BY j.destination, j.entity_key, j.id
                LIMIT 2 * %(cap)s) l
       ) lanes
