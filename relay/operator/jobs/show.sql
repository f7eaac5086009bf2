-- Returns the jobs in `ids`, with the details needed to explain why each job is waiting:
--
-- - `holder_*`: the job that the rest of the lane waits for (running, or else first), and its last error.
-- - `registered`, `paused_why`: the state of the destination.
-- - `ahead`: the number of due jobs queued before this job in the same range of job_due, up to `cap`.
-- - `operation_*`: the job's latest audit log entry.
--
-- `locked_by` is returned as the replica's name, without the statement number that is stored after it.
--
-- locks   none.
-- index   job_pkey; job_running and job_lane for the holder; attempt_pkey, job_due, operation_job,
--         parked_job_pkey.
-- order   id.
SELECT j.id, outbox.position_of(j) AS sequence, j.destination, j.topic, j.entity_key, j.idempotency_key, j.status,
       j.priority, j.attempts, j.claims, j.max_attempts, j.holds_lane, j.redrive,
       j.created_at, j.scheduled_at, j.run_at, j.finished_at,
       j.expires_at, j.discard_reason, j.superseded_by, j.tenant, j.revived IS TRUE AS revived,
       CASE j.status WHEN 'running' THEN split_part(j.locked_by, ' ', 1) END AS locked_by, j.locked_until,
       CASE j.status WHEN 'done' THEN j.locked_by::integer END AS answer,
       CASE WHEN j.status = 'done' AND j.locked_by IS NOT NULL
            THEN extract(epoch FROM j.finished_at - j.run_at)::float8 END AS duration_s,
       coalesce(j.content_type, 'application/json') AS content_type, j.traceparent,
       coalesce(octet_length(j.payload::text), octet_length(j.body)) AS body_bytes,
       extract(epoch FROM j.run_at - now())::float8 AS due_in_s,
       extract(epoch FROM j.locked_until - now())::float8 AS lease_left_s,
       d.name IS NOT NULL AND d.retired_at IS NULL AS registered, d.paused_why,
       ahead.jobs AS ahead,
       h.id AS holder_id, h.status AS holder_status, h.attempts AS holder_attempts,
       h.max_attempts AS holder_max_attempts, extract(epoch FROM h.run_at - now())::float8 AS holder_due_in_s,
       split_part(h.locked_by, ' ', 1) AS holder_locked_by, h.finished_at AS holder_finished_at,
       h.detail AS holder_detail, h.parked AS holder_parked,
       (SELECT \ir job_is_parked.sql
          FROM (SELECT j.id, j.destination, j.topic, j.status, j.claims, j.run_at) k) AS parked,
       o.at AS operation_at, o.actor AS operation_actor, o.verb AS operation_verb, o.detail ->> 'why' AS operation_why
  FROM outbox.job j
  LEFT JOIN outbox.destination d ON d.name = j.destination
  LEFT JOIN LATERAL (
       SELECT coalesce(
              (SELECT r.id
                 FROM outbox.job r
                WHERE r.status = 'running' AND r.destination = j.destination AND r.entity_key = j.entity_key
                LIMIT 1),
              (SELECT \ir holder_id.sql
                 FROM (SELECT k.id, k.destination, k.entity_key, k.relay_sequence
                         FROM outbox.job k
                        WHERE k.holds_lane AND k.destination = j.destination
                          AND k.entity_key BETWEEN j.entity_key AND j.entity_key
                        ORDER BY k.destination, k.entity_key, k.id
                        LIMIT 1) j)) AS id
       ) holder ON j.holds_lane AND j.entity_key IS NOT NULL
  LEFT JOIN LATERAL (
       SELECT k.id, k.status, k.attempts, k.max_attempts, k.run_at, k.locked_by, k.finished_at,
              \ir job_is_parked.sql AS parked,
              (SELECT a.detail FROM outbox.attempt a WHERE a.job_id = k.id ORDER BY a.claim DESC LIMIT 1) AS detail
         FROM outbox.job k
        WHERE k.id = holder.id
        LIMIT 1
       ) h ON true
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs
         FROM (SELECT k.run_at, k.id
                 FROM outbox.job k
                WHERE j.status = 'pending' AND k.status = 'pending' AND k.destination = j.destination
                  AND k.priority = j.priority AND (k.attempts > 0) = (j.attempts > 0)
                  AND k.run_at <= least(now(), j.run_at)
                ORDER BY k.run_at, k.id
                LIMIT %(cap)s) c
        -- Filtered after the LIMIT, because older PostgreSQL versions would scan every job with the same `run_at`.
        WHERE (c.run_at, c.id) < (j.run_at, j.id)) ahead
  LEFT JOIN LATERAL (
       SELECT p.at, p.actor, p.verb, p.detail
         FROM outbox.operation p
        WHERE p.job_id = j.id
        ORDER BY p.id DESC
        LIMIT 1
       ) o ON true
 WHERE j.id = ANY (%(ids)s)
 ORDER BY j.id
