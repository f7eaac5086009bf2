-- The ids of up to `width` jobs of a tenant's endpoints, or of one `endpoint`, however many newer jobs the tenant has.
--
-- With `dead`, these are the next dead jobs: down from the id `before`, or up from the id `after`. Otherwise they are
-- unfinished jobs, which no index has by id. So those are useful only if there are fewer than `width`.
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
  WHERE %(dead)s::boolean
  ORDER BY d.place
  LIMIT %(width)s)
 UNION ALL
(SELECT u.id
   FROM own o
  CROSS JOIN LATERAL (
        (SELECT j.id FROM outbox.job j WHERE j.status = 'pending' AND j.destination = o.name
          ORDER BY j.priority, (j.attempts > 0), j.run_at, j.id LIMIT %(width)s)
         UNION ALL
        (SELECT j.id FROM outbox.job j WHERE j.status = 'running' AND j.destination = o.name
          ORDER BY j.entity_key LIMIT %(width)s)
         UNION ALL
        (SELECT j.id FROM outbox.job j WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = o.name
          ORDER BY j.entity_key, j.id LIMIT %(width)s)) u
  WHERE NOT %(dead)s::boolean
  LIMIT %(width)s)
