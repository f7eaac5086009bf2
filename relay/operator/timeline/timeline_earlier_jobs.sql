-- Returns the earlier jobs in the same lane that may have blocked the job at `position` between `since` and `until`:
-- the first `limit` jobs that are still in the lane, and the last `limit` jobs that finished after `since`.
--
-- Finding an entity's finished jobs requires the index job_entity. If `indexed` is false, that branch is
-- planned but never executed, and two ranges of `cap` jobs serve as a heuristic. One range has the jobs that finished
-- just before `until`, because a job usually starts as soon as its predecessor finishes. The other has the jobs that
-- were inserted just before `position` was assigned.
--
-- locks   none.
-- index   job_lane; job_entity, or else job_finished and job_pkey, both backwards.
-- order   none.
(SELECT l.id, l.position FROM (\ir first_jobs_in_lane.sql) l WHERE l.position < %(position)s::bigint)
 UNION
(SELECT DISTINCT e.id, e.position
   FROM ((SELECT j.id, j.destination, j.entity_key, j.finished_at, outbox.position_of(j) AS position
            FROM outbox.job j
           CROSS JOIN \ir prefer_index_order.sql
           WHERE %(indexed)s::boolean AND j.status IN ('done', 'discarded')
             AND (j.entity_key, j.id) < (%(entity_key)s::text, %(position)s::bigint)
             AND j.entity_key >= %(entity_key)s::text
           ORDER BY j.entity_key DESC, j.id DESC
           LIMIT %(cap)s)
          UNION ALL
         (SELECT j.id, j.destination, j.entity_key, j.finished_at, outbox.position_of(j) AS position
            FROM outbox.job j
           WHERE NOT %(indexed)s::boolean AND j.status IN ('done', 'discarded')
             AND j.finished_at <= %(until)s::timestamptz
           ORDER BY j.finished_at DESC
           LIMIT %(cap)s)
          UNION ALL
         -- This branch runs even with job_entity, because it also finds dead letters that no longer block their lane.
         (SELECT j.id, j.destination, j.entity_key, j.finished_at, outbox.position_of(j) AS position
            FROM outbox.job j
           WHERE j.id < %(position)s::bigint
           ORDER BY j.id DESC
           LIMIT %(cap)s)) e
  WHERE e.destination = %(destination)s::text AND e.entity_key = %(entity_key)s::text
    AND e.position < %(position)s::bigint AND e.finished_at > %(since)s::timestamptz
  ORDER BY e.position DESC
  LIMIT %(limit)s)
