-- For each of the `destinations`, the number of its pending retries and of those with an entity key, among the first
-- `cap` of each priority. `more` says that there may be others. A lane has one retry, so the second is a number of entities.
--
-- `kind` makes the condition on `attempts` an equality, which the planner can match with its column in job_due.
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
