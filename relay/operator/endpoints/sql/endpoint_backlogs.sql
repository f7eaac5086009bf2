-- Counts the waiting and dead jobs of each endpoint in `names`. Each count stops at `cap`.
--
-- Blocked jobs appear only in the index job_lane, and jobs without an entity key only in job_due, so `waiting` reads
-- both indexes. Each subquery's ORDER BY matches its index, and BETWEEN stops the planner from choosing job_pkey; see
-- claim.sql.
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
