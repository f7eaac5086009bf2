-- Queues the next `batch_size` unrouted jobs after the position `after` for route_failed.sql to route. Runs before and
-- after a database's destinations are first registered. Returns the last position scanned, or null at the end.
--
-- Once a job is listed in routing_failure, later jobs of its entity wait behind it. This preserves ordering even if the
-- registry is written before the job is routed.
--
-- locks   the new rows of routing_failure.
-- index   job_unrouted; changed_position_pkey; job_pkey.
-- order   position, which also keeps two replicas from deadlocking.
WITH scanned AS MATERIALIZED (
    \ir unrouted_in_order.sql
),
queued AS (
    INSERT INTO outbox.routing_failure (job_id, entity_key)
    SELECT s.id, s.entity_key
      FROM scanned s
     WHERE s.id IS NOT NULL
     ORDER BY s.position
        ON CONFLICT DO NOTHING
)
SELECT CASE WHEN count(*) = %(batch_size)s THEN max(s.position) END AS up_to FROM scanned s
