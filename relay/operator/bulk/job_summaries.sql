-- Returns the jobs with the given `ids`, in any status, each with its last error.
--
-- `retry_at` is null unless the job is waiting for a retry. It is the time of the next request, or the time of the
-- planned attempt if an early try (a retry that does not count as an attempt) is already due. `max_ages_s` is a JSON
-- object that maps destination names to their `max_age_s` setting.
--
-- locks   none.
-- index   job_pkey; attempt_pkey; delivery_pkey.
-- order   destination, position. Each lane's jobs are therefore in delivery order.
SELECT j.id, j.destination, j.topic, j.entity_key, j.status, j.holds_lane, j.redrive, j.attempts, j.finished_at,
       a.error, NULL AS behind,
       CASE WHEN j.status <> 'pending' OR j.attempts = 0 THEN NULL
            WHEN j.run_at > now() THEN j.run_at
            WHEN j.planned_at > now() THEN j.planned_at END AS retry_at,
       j.discard_reason, j.tenant,
       (j.expires_at <= now()
        OR coalesce(j.scheduled_at, j.created_at)
           <= now() - (%(max_ages_s)s::jsonb ->> j.destination)::float8 * interval '1 s') IS TRUE AS past_expiry,
       j.id IN (
           \ir overtaken_redrives.sql
       ) AS overtaken,
       \ir is_resending.sql AS resending
  FROM outbox.job j
  LEFT JOIN LATERAL (
       SELECT k.error_class || ': ' || k.detail AS error
         FROM outbox.attempt k
        WHERE k.job_id = j.id
        ORDER BY k.claim DESC
        LIMIT 1
       ) a ON true
 WHERE j.id = ANY (%(ids)s::bigint[])
 ORDER BY j.destination, outbox.position_of(j)
