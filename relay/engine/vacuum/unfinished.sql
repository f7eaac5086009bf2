-- Returns up to `limit` unfinished jobs whose id is in `ids` or above `after`, lowest id first. `ids` must have at most
-- `limit` elements.
--
-- Dead jobs that block their lane count as unfinished, and unrouted jobs do not. Customer endpoints and the
-- destinations in `left_out` are excluded, because their backlogs would fill the list.
--
-- The cost depends only on the length of `ids` and the number of rows above `after`, not on the dead tuples in job_due,
-- job_running and job_lane.
--
-- locks   none.
-- index   job_pkey. IS TRUE keeps the planner from choosing one of the partial indexes.
-- order   id.
WITH known AS MATERIALIZED (
    SELECT k.*
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT o.id, o.destination, o.entity_key, o.status, o.locked_until, o.run_at, o.scheduled_at, o.created_at,
                  o.attempts, outbox.position_of(o) AS position
             FROM outbox.job o
            WHERE o.id = i.id AND (o.holds_lane AND NOT starts_with(o.destination, 'ep.')) IS TRUE
            LIMIT 1
           ) k
     WHERE i.id <= %(after)s::bigint
),
newer AS MATERIALIZED (
    SELECT o.id, o.destination, o.entity_key, o.status, o.locked_until, o.run_at, o.scheduled_at, o.created_at,
           o.attempts, outbox.position_of(o) AS position
      FROM outbox.job o
     WHERE o.id > %(after)s::bigint
       AND (o.holds_lane AND NOT starts_with(o.destination, 'ep.') AND o.destination <> ALL (%(left_out)s::text[])) IS TRUE
     ORDER BY o.id
     LIMIT greatest(0, %(limit)s::bigint - (SELECT count(*) FROM known))
)
SELECT j.id, j.destination, j.entity_key, j.status, coalesce(j.locked_until < now(), false) AS expired,
       CASE WHEN j.status = 'pending' AND j.run_at <= now()
            THEN extract(epoch FROM now() - coalesce(j.scheduled_at, j.created_at))::float8 END AS due_for_s,
       j.attempts > 0 AS has_attempts, j.position
  FROM (SELECT * FROM known UNION ALL SELECT * FROM newer) j
 ORDER BY j.id
