-- Routes unrouted jobs to the current subscribers of their topic, and writes audit log entries. Returns one row per
-- routed job.
--
-- A routed job is pending and appears in job_due, so the next claim finds it as it would find a late commit.
-- settle_lanes.sql is therefore not needed afterward.
--
-- locks   the job rows, in outbox.route_unrouted, which waits for each lock.
-- index   job_pkey; destination_topics.
-- order   id.
WITH routed AS MATERIALIZED (
    SELECT r.id, r.destinations
      FROM outbox.route_unrouted(%(ids)s::bigint[]) AS r
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'route', r.id, r.destinations[1],
           jsonb_strip_nulls(jsonb_build_object('destinations', r.destinations, 'why', %(why)s::text))
      FROM routed r
)
SELECT r.id, r.destinations FROM routed r ORDER BY r.id
