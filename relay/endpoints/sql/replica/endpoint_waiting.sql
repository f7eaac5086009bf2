-- Returns a deleted endpoint's waiting and dead jobs, at most `limit` from each of three indexes.
--
-- locks   none; discard_waiting.sql checks again.
-- index   job_lane, job_due and job_dead. BETWEEN and ORDER BY keep job_pkey out of the plan; see claim.sql.
SELECT l.id, l.entity_key
  FROM (SELECT j.id, j.entity_key, j.status
          FROM outbox.job j
         WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = %(name)s::text
         ORDER BY j.destination, j.entity_key, j.id
         LIMIT %(limit)s) l
 WHERE l.status <> 'running'
 UNION
(SELECT j.id, j.entity_key
   FROM outbox.job j
  WHERE j.status = 'pending' AND j.destination BETWEEN %(name)s::text AND %(name)s::text
  ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
  LIMIT %(limit)s)
 UNION
(SELECT j.id, j.entity_key
   FROM outbox.job j
  WHERE j.status = 'dead' AND j.destination BETWEEN %(name)s::text AND %(name)s::text
  ORDER BY j.destination, j.id
  LIMIT %(limit)s)
