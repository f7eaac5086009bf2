-- Returns the latest result of each job in `ids`: its delivery if the job is done, otherwise its last failed request.
-- For a job that is queued behind other jobs of its entity, `waiting_for` is the id of the first job in that lane.
--
-- locks   none.
-- index   job_pkey, attempt_pkey and response_pkey, at most one row of each per job; job_lane, one lookup per lane.
-- order   none.
WITH job AS MATERIALIZED (
    SELECT j.*, j.status IN ('pending', 'blocked') AND j.entity_key IS NOT NULL AS is_queued
      FROM unnest(%(ids)s::bigint[]) AS n (id)
     CROSS JOIN LATERAL (
           SELECT k.id, k.status, k.attempts, k.finished_at, k.locked_by, k.destination, k.entity_key
             FROM outbox.job k
            WHERE k.id = n.id
            LIMIT 1) j
),
holder AS MATERIALIZED (
    SELECT l.destination, l.entity_key, \ir holder_id.sql AS id
      FROM (SELECT DISTINCT q.destination, q.entity_key FROM job q WHERE q.is_queued) l
     CROSS JOIN LATERAL (
           SELECT k.id, k.destination, k.entity_key, k.relay_sequence
             FROM outbox.job k
            WHERE k.holds_lane AND k.destination = l.destination AND k.entity_key BETWEEN l.entity_key AND l.entity_key
            ORDER BY k.destination, k.entity_key, k.id
            LIMIT 1) j
)
SELECT j.id, j.status, j.attempts, a.detail AS error, nullif(h.id, j.id) AS waiting_for,
       CASE j.status WHEN 'done' THEN j.locked_by::integer ELSE a.status END AS http_status,
       substr(coalesce(a.response, r.body), 1, %(response_bytes)s::integer) AS response
  FROM job j
  LEFT JOIN LATERAL (
       SELECT k.status, k.detail, k.response
         FROM outbox.attempt k
        WHERE j.status <> 'done' AND k.job_id = j.id
        ORDER BY k.claim DESC
        LIMIT 1) a ON true
  LEFT JOIN LATERAL (
       SELECT k.body
         FROM outbox.response k
        WHERE j.status = 'done' AND k.job_id = j.id AND k.delivered_at >= j.finished_at
        LIMIT 1) r ON true
  LEFT JOIN holder h ON j.is_queued AND h.destination = j.destination AND h.entity_key = j.entity_key
