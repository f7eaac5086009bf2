-- The unfinished jobs among `ids` and after the id `after`, at most `limit`. Dead jobs that block their lane count as
-- unfinished, and unrouted jobs do not. The cost depends on these two sets alone, and not on the dead entries of
-- job_due, job_running and job_lane.
--
-- locks   none.
-- index   job_pkey. Without IS TRUE a planner may choose one of the other indexes.
-- order   none.
SELECT j.id, j.destination, j.entity_key, j.status, coalesce(j.locked_until < now(), false) AS expired,
       CASE WHEN j.status = 'pending' AND j.run_at <= now()
            THEN extract(epoch FROM now() - coalesce(j.scheduled_at, j.created_at))::float8 END AS due_for_s
  FROM (SELECT k.*
          FROM unnest(%(ids)s::bigint[]) AS i (id)
         CROSS JOIN LATERAL (SELECT * FROM outbox.job o WHERE o.id = i.id LIMIT 1) k
         WHERE i.id <= %(after)s::bigint
         UNION ALL
        SELECT k.* FROM outbox.job k WHERE k.id > %(after)s::bigint) j
 WHERE (j.holds_lane AND j.destination IS NOT NULL) IS TRUE
 LIMIT %(limit)s
