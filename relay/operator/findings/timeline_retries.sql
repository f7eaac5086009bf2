-- For each of the `destinations`, counts its pending retries (`jobs`) and how many of them have an entity key
-- (`entities`). An entity has at most one pending retry per destination, so the latter equals the number of entities.
-- Reads up to `cap` retries per priority, and `more` is true if that cap was reached.
--
-- Joining `kind` turns the condition on `attempts` into an equality, which the planner can match to the expression
-- column of job_due.
--
-- locks   none.
-- index   job_due.
-- order   none.
SELECT n.name, sum(r.jobs)::integer AS jobs, sum(r.entities)::integer AS entities, bool_or(r.jobs >= %(cap)s) AS more
  FROM unnest(%(destinations)s::text[]) AS n (name)
 CROSS JOIN unnest('{0,1,2,3}'::smallint[]) AS level (priority)
 CROSS JOIN unnest('{t}'::boolean[]) AS kind (retries)
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs, count(e.entity_key) AS entities
         FROM (SELECT k.entity_key
                 FROM outbox.job k
                WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                  AND (k.attempts > 0) = kind.retries
                ORDER BY k.run_at, k.id
                LIMIT %(cap)s) e
       ) r
 GROUP BY n.name
