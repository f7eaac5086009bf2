-- Routes the first `batch_size` jobs listed in outbox.routing_failure, and records this in the audit log. Returns one
-- row: the numbers of jobs found and resolved, the ids and destinations of the routed jobs, and the ids of skipped jobs.
--
-- A job is skipped, and left for `relay route --force`, if it would arrive after a newer job; see overtaken.sql.
-- Unrecorded deletions are ignored, because later jobs normally wait for these jobs.
--
-- A job is resolved, and removed from routing_failure, once it is routed, is skipped, has no subscriber, or was routed or
-- canceled by an operator. A job is postponed if:
--   * another session has locked it, usually another replica that is routing it; or
--   * its id is in the range of an unfinished backfill, which might or might not copy it.
-- The later jobs of its entity are postponed too, because their routed copies would otherwise get lower ids. Nothing is
-- routed while route_skipped.sql has work left, because that statement may add an earlier job of any entity.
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
postponed AS MATERIALIZED (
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
                                      FROM postponed h
                                     WHERE h.job_id = f.job_id
                                        OR (h.entity_key = f.entity_key AND h.job_id < f.job_id))) AS ids
),
subscribed AS MATERIALIZED (
    SELECT j.id, j.entity_key, NULL::timestamptz AS since,
           outbox.subscribers(j.topic) || outbox.endpoints_since(j.tenant, j.topic, j.created_at) AS names
      FROM outbox.job j
     WHERE j.id = ANY (ARRAY(SELECT unnest(s.ids) FROM resolved s))
       AND (j.status = 'unrouted' AND j.entity_key IS NOT NULL) IS TRUE
),
arrivals AS MATERIALIZED (
    \ir route_arrivals.sql
),
overtaken AS MATERIALIZED (
    \ir overtaken.sql
),
routed AS MATERIALIZED (
    SELECT r.id, r.destinations
      FROM outbox.route_unrouted(ARRAY(SELECT unnest(s.ids) FROM resolved s EXCEPT SELECT o.id FROM overtaken o)) AS r
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'route', r.id, r.destinations[1],
           jsonb_build_object('destinations', r.destinations,
                              'why', 'routing failed at the INSERT of this job, or of an earlier one of its entity')
      FROM routed r
        -- The id sequence may lag behind the table (see sequences.sql). Skip the audit entry rather than fail.
        ON CONFLICT (id) DO NOTHING
),
deleted AS (
    DELETE FROM outbox.routing_failure f USING resolved s WHERE f.job_id = ANY (s.ids)
)
SELECT (SELECT count(*) FROM failure) AS found,
       (SELECT cardinality(s.ids) FROM resolved s) AS resolved,
       ARRAY(SELECT r.id FROM routed r ORDER BY r.id) AS routed,
       ARRAY(SELECT DISTINCT unnest(r.destinations) FROM routed r) AS destinations,
       ARRAY(SELECT DISTINCT o.id FROM overtaken o ORDER BY o.id) AS overtaken
