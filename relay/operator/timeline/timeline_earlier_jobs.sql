-- The earlier jobs of its lane for which the job `id` may have waited between `since` and `until`: the first `limit` that
-- hold the lane now, and the last `limit` that ended in that time.
--
-- Only the optional index job_entity has the finished jobs of an entity; without `indexed`, its branch is planned and
-- never run. Two ranges of `cap` jobs then stand in for it. A job usually starts as soon as the one before it has ended,
-- so that one is among the jobs that ended just before `until`. Otherwise it may have been inserted just before this job.
--
-- locks   none.
-- index   job_lane; job_entity, or else job_finished and job_pkey, both backwards.
-- order   none.
(SELECT l.id
   FROM (SELECT j.id
           FROM outbox.job j
          WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = %(destination)s::text
            AND (j.entity_key, j.id) > (%(entity_key)s::text, 0) AND j.entity_key <= %(entity_key)s::text
          ORDER BY j.entity_key, j.id
          LIMIT %(limit)s) l
  -- Filtered after the LIMIT, because older PostgreSQL versions scan past a row comparison that is an upper bound.
  WHERE l.id < %(id)s::bigint)
 UNION
(SELECT DISTINCT e.id
   FROM ((SELECT j.id, j.destination, j.entity_key, j.finished_at
            FROM outbox.job j
           WHERE %(indexed)s::boolean AND j.status IN ('done', 'discarded')
             AND (j.entity_key, j.id) < (%(entity_key)s::text, %(id)s::bigint) AND j.entity_key >= %(entity_key)s::text
           ORDER BY j.entity_key DESC, j.id DESC
           LIMIT %(cap)s)
          UNION ALL
         (SELECT j.id, j.destination, j.entity_key, j.finished_at
            FROM outbox.job j
           WHERE NOT %(indexed)s::boolean AND j.status IN ('done', 'discarded')
             AND j.finished_at <= %(until)s::timestamptz
           ORDER BY j.finished_at DESC
           LIMIT %(cap)s)
          UNION ALL
         -- This range also has the dead letters that have let their lane go on.
         (SELECT j.id, j.destination, j.entity_key, j.finished_at
            FROM outbox.job j
           WHERE j.id < %(id)s::bigint
           ORDER BY j.id DESC
           LIMIT %(cap)s)) e
  WHERE e.destination = %(destination)s::text AND e.entity_key = %(entity_key)s::text AND e.id < %(id)s::bigint
    AND e.finished_at > %(since)s::timestamptz
  ORDER BY e.id DESC
  LIMIT %(limit)s)
