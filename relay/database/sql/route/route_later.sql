-- Hands the unrouted jobs of a database that had no registry to route_failed.sql, and returns their number. From now on
-- the later jobs of their entities wait behind them, so they stay in order although the registry is written meanwhile.
--
-- locks   the new rows of routing_failure.
-- index   job_unrouted.
-- order   id, so that two replicas cannot deadlock.
WITH noted AS (
    INSERT INTO outbox.routing_failure (job_id, entity_key)
    SELECT j.id, j.entity_key FROM outbox.job j WHERE j.status = 'unrouted' ORDER BY j.id
        ON CONFLICT DO NOTHING
    RETURNING job_id
)
SELECT count(*) AS jobs FROM noted
