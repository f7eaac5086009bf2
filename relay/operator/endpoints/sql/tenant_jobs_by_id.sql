-- Returns the jobs in `ids` that belong to the tenant's endpoints, each with its last error. Excludes two kinds of jobs
-- that the tenant must not see: those with the discard reason 'forbidden', and those of an earlier, erased tenant with
-- the same name.
--
-- locks   none.
-- index   job_pkey; attempt_pkey; operation_job; erasure_pkey; endpoint_pkey. IS TRUE stops the planner from choosing
--         job_tenant.
-- order   newest first.
SELECT j.id, j.destination AS endpoint, j.topic, j.entity_key, j.idempotency_key, j.status, j.attempts, j.created_at,
       coalesce(j.max_attempts, %(max_attempts)s::integer) AS max_attempts,
       CASE j.status WHEN 'pending' THEN j.run_at END AS due_at, j.finished_at, j.discard_reason,
       CASE j.status WHEN 'done' THEN j.locked_by::integer END AS answer,
       CASE WHEN j.status = 'done' AND j.locked_by IS NOT NULL
            THEN extract(epoch FROM j.finished_at - j.run_at)::float8 END AS duration_s,
       coalesce(j.content_type, 'application/json') AS content_type, a.error, outbox.position_of(j) AS position,
       j.holds_lane AND j.entity_key IS NOT NULL
       AND (j.status = 'dead' OR (j.status = 'pending' AND a.error IS NOT NULL)) AS blocks,
       CASE WHEN j.status = 'done' AND j.redrive
            THEN (SELECT o.verb = 'refusal' AND o.at > j.finished_at
                    FROM outbox.operation o
                   WHERE o.job_id = j.id
                   ORDER BY o.job_id DESC, o.id DESC
                   LIMIT 1) END IS TRUE AS refused
  FROM outbox.job j
  LEFT JOIN LATERAL (
       SELECT k.error_class || ': ' || k.detail AS error
         FROM outbox.attempt k
        WHERE k.job_id = j.id
        ORDER BY k.claim DESC
        LIMIT 1
       ) a ON true
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.tenant = %(tenant)s::text AND starts_with(j.destination, 'ep.')) IS TRUE
   AND j.discard_reason IS DISTINCT FROM 'forbidden'
   AND ((j.created_at <= (SELECT x.erased_at FROM outbox.erasure x WHERE x.tenant = %(tenant)s::text)) IS NOT TRUE
        OR (SELECT e.name FROM outbox.endpoint e WHERE e.name = j.destination) IS NOT NULL)
 ORDER BY j.id DESC
