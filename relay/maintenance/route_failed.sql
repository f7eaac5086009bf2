-- Routes the first `batch_size` jobs of outbox.routing_failure, and records the operations. Returns one row: how many jobs
-- were found, how many of them are resolved, and the ids and the destinations of those that were routed.
--
-- A job is resolved, and its row in routing_failure deleted, once it is routed, has no subscriber, or was routed or
-- cancelled by an operator. A job stays in two cases, and the later jobs of its entity stay with it, since their copies
-- would otherwise have lower ids than its own:
--   * Another session has locked it, most often another replica that routes it.
--   * An unfinished backfill copies the jobs up to its id, and might or might not copy this one as well.
-- No job is routed while route_skipped.sql has work, since it may bring an earlier job of any entity.
--
-- locks   the jobs, SKIP LOCKED; their rows in routing_failure.
-- index   routing_failure_pkey; job_pkey; job_due, at its end.
-- order   id.
WITH failure AS MATERIALIZED (
    SELECT f.job_id, f.entity_key,
           (SELECT j.status FROM outbox.job j WHERE j.id = f.job_id) IS NOT DISTINCT FROM 'unrouted' AS is_unrouted
      FROM outbox.routing_failure f
     WHERE NOT EXISTS (SELECT FROM outbox.job j WHERE j.status = 'pending' AND j.destination IS NULL)
     ORDER BY f.job_id
     LIMIT %(batch_size)s
),
held AS MATERIALIZED (
    SELECT f.job_id, f.entity_key
      FROM failure f
      LEFT JOIN LATERAL (SELECT j.id FROM outbox.job j WHERE j.id = f.job_id FOR UPDATE SKIP LOCKED) locked ON true
     WHERE f.is_unrouted
       AND (locked.id IS NULL
            OR EXISTS (SELECT
                         FROM outbox.backfill b
                        WHERE b.ended_at IS NULL
                          AND (f.job_id > CASE WHEN b.phase IN ('copy', 'move') THEN b.last_id ELSE b.cut_id END)
                              IS NOT TRUE))
),
resolved AS MATERIALIZED (
    SELECT ARRAY(SELECT f.job_id
                   FROM failure f
                  WHERE NOT EXISTS (SELECT
                                      FROM held h
                                     WHERE h.job_id = f.job_id
                                        OR (h.entity_key = f.entity_key AND h.job_id < f.job_id))) AS ids
),
routed AS MATERIALIZED (
    SELECT r.id, r.destinations FROM resolved s CROSS JOIN LATERAL outbox.route_unrouted(s.ids) AS r
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'route', r.id, r.destinations[1],
           jsonb_build_object('destinations', r.destinations,
                              'why', 'routing failed at the INSERT of this job, or of an earlier one of its entity')
      FROM routed r
        -- The sequence may be behind (sequences.sql), which must not hold up a replica.
        ON CONFLICT (id) DO NOTHING
),
forgotten AS (
    DELETE FROM outbox.routing_failure f USING resolved s WHERE f.job_id = ANY (s.ids)
)
SELECT (SELECT count(*) FROM failure) AS found,
       (SELECT cardinality(s.ids) FROM resolved s) AS resolved,
       ARRAY(SELECT r.id FROM routed r ORDER BY r.id) AS routed,
       ARRAY(SELECT DISTINCT unnest(r.destinations) FROM routed r) AS destinations
