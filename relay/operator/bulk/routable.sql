-- Unrouted jobs and the current subscribers of their topic: scans `batch_size` of them after the id `after`. Returns a row
-- for each job scanned; `names` is null if its topic does not match the filter. A job with a tenant is `in_catalog` if
-- endpoints can receive its topic.
--
-- locks   none; route.sql checks again.
-- index   job_unrouted; job_due, at its end; destination_topics; topic_pkey, endpoint_slot and erasure_pkey.
-- order   id.
WITH skipped AS MATERIALIZED (
    -- Only a dry run finds these, since route_skipped.sql comes first otherwise. Each scan reads them anew.
    SELECT j.id, j.topic, j.entity_key, j.tenant, j.created_at
      FROM outbox.job j
     WHERE j.status = 'pending' AND j.destination IS NULL
     LIMIT 10000
),
scanned AS MATERIALIZED (
   (SELECT j.id, j.topic, j.entity_key, j.tenant, j.created_at
      FROM outbox.job j
     WHERE j.status = 'unrouted' AND j.id > %(after)s::bigint
     ORDER BY j.id
     LIMIT %(batch_size)s)
     UNION ALL
    SELECT k.* FROM skipped k WHERE k.id > %(after)s::bigint
     ORDER BY id
     LIMIT %(batch_size)s
)
SELECT s.id, s.topic, s.entity_key,
       CASE WHEN %(topic)s::text IS NULL OR s.topic = %(topic)s::text
              OR (right(%(topic)s::text, 1) = '*' AND starts_with(s.topic, left(%(topic)s::text, -1)))
            THEN outbox.subscribers(s.topic) || e.names END AS names,
       e.names IS NOT NULL AS in_catalog
  FROM scanned s
 CROSS JOIN LATERAL outbox.endpoints_since(s.tenant, s.topic, s.created_at) AS e (names)
 ORDER BY s.id
