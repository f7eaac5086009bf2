-- Claims the first `jobs` of these waiting retries that may start, even if they are not due. As in claim_few.sql, a job
-- with an entity key starts only if it is the holder of its lane, and no other row changes. So the lane protocol is the
-- one of claim.sql.
--
-- The job keeps its `run_at`. So a running job whose `run_at` is in the future is an early try, and settle.sql and
-- reclaim.sql return it to that time.
--
-- fence   `claims`, as early_candidates.sql has read it. So a job is left out that another replica has tried since.
-- locks   the given rows, FOR UPDATE SKIP LOCKED. It can only wait for the unique index job_running, as claim.sql can.
-- index   job_pkey; job_running and job_lane to find holders. IS TRUE keeps a planner from the due index.
-- order   as given.
-- commit  waits for the disk.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', '100ms', true), set_config('synchronous_commit', 'on', true)
),
waiting AS MATERIALIZED (
    SELECT c.ordinal, j.id, j.entity_key
      FROM settings,
           unnest(%(ids)s::bigint[], %(claims)s::integer[]) WITH ORDINALITY AS c (id, claims, ordinal)
     CROSS JOIN LATERAL (
           SELECT k.id, k.entity_key
             FROM outbox.job k
            WHERE k.id = c.id AND k.claims = c.claims
              AND (k.status = 'pending' AND k.destination = %(destination)s::text AND k.attempts > 0
                   AND num_nonnulls(k.payload, k.body) = 1) IS TRUE
              FOR UPDATE SKIP LOCKED
           ) j
     WHERE NOT EXISTS (SELECT
                         FROM outbox.destination p
                        WHERE p.name = %(destination)s::text AND p.paused_at IS NOT NULL)
)
UPDATE outbox.job j
   SET status = 'running',
       holds_lane = true,
       finished_at = NULL,
       locked_by = %(locked_by)s,
       locked_until = now() + %(lease_s)s::float8 * interval '1 s',
       claims = j.claims + 1,
       attempts = j.attempts + 1
 WHERE j.id = ANY (ARRAY(
       SELECT w.id
         FROM waiting w
        WHERE w.entity_key IS NULL
           OR w.id = coalesce(
              (SELECT r.id
                 FROM outbox.job r
                WHERE r.status = 'running' AND r.destination = %(destination)s::text AND r.entity_key = w.entity_key
                LIMIT 1),
              (SELECT h.id
                 FROM outbox.job h
                WHERE h.holds_lane AND h.destination = %(destination)s::text
                  AND h.entity_key BETWEEN w.entity_key AND w.entity_key
                ORDER BY h.destination, h.entity_key, h.id
                LIMIT 1))
        ORDER BY w.ordinal
        LIMIT %(jobs)s::integer))
RETURNING j.id, j.destination, j.topic, j.entity_key, j.idempotency_key,
          coalesce(j.content_type, 'application/json') AS content_type,
          coalesce(convert_to(j.payload::text, 'UTF8'), j.body) AS body, j.headers,
          j.attempts, j.claims, j.max_attempts,
          -- As in claim.sql: no valid trace context is longer.
          CASE WHEN octet_length(j.traceparent) > 512 THEN '' ELSE j.traceparent END AS traceparent,
          CASE WHEN octet_length(j.tracestate) <= 8192 THEN j.tracestate END AS tracestate, j.redrive,
          date_part('epoch', now() - coalesce(j.scheduled_at, j.created_at)) AS waited_s,
          date_part('epoch', j.expires_at) - date_part('epoch', now()) AS expires_in_s, j.revived IS TRUE AS revived,
          j.tenant,
          CASE WHEN starts_with(j.destination, 'ep.')
               THEN outbox.endpoint_version(j.destination, j.tenant, j.topic) END AS endpoint_version,
          j.priority, date_part('epoch', j.run_at) - date_part('epoch', now()) AS planned_in_s
