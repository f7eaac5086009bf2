-- The ids of up to `width` jobs of a tenant's endpoints, or of one `endpoint`, however many newer jobs the tenant has.
--
-- It returns only ids below `before` and above `after`, either of which can be null. For the `status` `dead`, these are
-- the next dead jobs: down from `before`, or else up from `after`. No index has the unfinished jobs by id, so of those
-- it returns any. For `blocked`, and for an `entity_key`, it returns all that are in lanes.
--
-- The indexes are read from their ends, where new jobs tend to be. They compare the ids without a visit to the table.
-- A comparison of rows keeps job_pkey out of the plan.
--
-- locks   none.
-- index   endpoint_slot; job_dead, or job_due, job_running and job_lane.
-- order   none.
WITH own AS MATERIALIZED (
    SELECT e.name
      FROM outbox.endpoint e
     WHERE e.tenant = %(tenant)s::text AND (%(endpoint)s::text IS NULL OR e.name = %(endpoint)s::text)
)
(SELECT d.id
   FROM own o
  CROSS JOIN LATERAL (
        (SELECT j.id, -j.id AS place
           FROM outbox.job j
          WHERE %(before)s::bigint IS NOT NULL AND j.status = 'dead'
            AND (j.destination, j.id) < (o.name, %(before)s::bigint) AND j.destination >= o.name
          ORDER BY j.destination DESC, j.id DESC
          LIMIT %(width)s)
         UNION ALL
        (SELECT j.id, j.id AS place
           FROM outbox.job j
          WHERE %(after)s::bigint IS NOT NULL AND j.status = 'dead'
            AND (j.destination, j.id) > (o.name, %(after)s::bigint) AND j.destination <= o.name
          ORDER BY j.destination, j.id
          LIMIT %(width)s)) d
  WHERE %(status)s::text = 'dead'
  ORDER BY d.place
  LIMIT %(width)s)
 UNION ALL
(SELECT u.id
   FROM own o
  CROSS JOIN (SELECT coalesce(%(after)s::bigint, 0) AS after, coalesce(%(before)s::bigint, 9223372036854775807) AS before) b
  CROSS JOIN LATERAL (
        (SELECT j.id
           FROM outbox.job j
          WHERE %(status)s::text = 'pending' AND %(entity_key)s::text IS NULL
            AND j.status = 'pending' AND j.destination = o.name
            AND (j.destination, j.id) > (o.name, b.after) AND (j.destination, j.id) < (o.name, b.before)
          ORDER BY j.priority DESC, (j.attempts > 0) DESC, j.run_at DESC, j.id DESC
          LIMIT %(width)s)
         UNION ALL
        (SELECT j.id
           FROM outbox.job j
          WHERE %(status)s::text = 'running' AND %(entity_key)s::text IS NULL
            AND j.status = 'running' AND j.destination = o.name AND (j.id > b.after AND j.id < b.before) IS TRUE
          ORDER BY j.entity_key DESC
          LIMIT %(width)s)
         UNION ALL
        (SELECT j.id
           FROM outbox.job j
          WHERE %(status)s::text = 'blocked' AND %(entity_key)s::text IS NULL
            AND j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = o.name
            AND (j.destination, j.id) > (o.name, b.after) AND (j.destination, j.id) < (o.name, b.before)
          ORDER BY j.entity_key DESC, j.id DESC
          LIMIT %(width)s)
         UNION ALL
        (SELECT j.id
           FROM outbox.job j
          WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = o.name
            AND (j.entity_key, j.id) > (%(entity_key)s::text, b.after)
            AND (j.entity_key, j.id) < (%(entity_key)s::text, b.before)
          ORDER BY j.entity_key DESC, j.id DESC
          LIMIT %(width)s)) u
  WHERE %(status)s::text <> 'dead'
  LIMIT %(width)s)
