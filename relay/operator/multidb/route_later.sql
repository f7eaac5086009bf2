-- Queues the next `limit` unrouted jobs after the id `after` for route_failed.sql to route. Runs before and after a
-- database's destinations are first registered. Returns the last id scanned, or null at the end.
--
-- Once a job is listed in routing_failure, later jobs of its entity wait behind it. This preserves ordering even if the
-- registry is written before the job is routed.
--
-- locks   the new rows of routing_failure.
-- index   job_unrouted.
-- order   id, so that two replicas cannot deadlock.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.entity_key
      FROM outbox.job j
     WHERE j.status = 'unrouted' AND j.id > %(after)s::bigint
     ORDER BY j.id
     LIMIT %(limit)s
),
queued AS (
    INSERT INTO outbox.routing_failure (job_id, entity_key)
    SELECT s.id, s.entity_key FROM scanned s ORDER BY s.id
        ON CONFLICT DO NOTHING
)
SELECT CASE WHEN count(*) = %(limit)s THEN max(s.id) END AS up_to FROM scanned s
