-- Hands the unrouted jobs of a database that had no registry to route_failed.sql: the next `limit` after the id `after`.
-- Returns the last id if more may follow. From now on the later jobs of their entities wait behind them, so they stay in
-- order although the registry is written meanwhile.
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
noted AS (
    INSERT INTO outbox.routing_failure (job_id, entity_key)
    SELECT s.id, s.entity_key FROM scanned s ORDER BY s.id
        ON CONFLICT DO NOTHING
)
SELECT CASE WHEN count(*) = %(limit)s THEN max(s.id) END AS up_to FROM scanned s
