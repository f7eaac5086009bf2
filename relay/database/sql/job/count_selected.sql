-- Counts the jobs that a change of many would select, by everything that decides whether a job may be changed.
--
-- `kind` is `dead`, `unrouted`, `waiting` for pending and blocked jobs, or `retrying`. The filters are those of jobs.sql;
-- for dead jobs, `since` and `until` bound the time of death. `max_ages_s` is that of by_id.sql.
--
-- Runs after backlog_settings.sql, so that it can read each page of the table once. No name sorts after 64 times z.
--
-- locks   none.
-- index   job_dead, job_unrouted, or job_due and job_lane; attempt_pkey for a filter by error.
-- order   none.
WITH bound AS NOT MATERIALIZED (
    SELECT coalesce(nullif(%(destination)s::text, 'ep.*'), '') AS first,
           coalesce(nullif(%(destination)s::text, 'ep.*'), repeat('z', 64)) AS last
),
found AS (
    SELECT k.*, k.finished_at AS at
      FROM outbox.job k, bound b
     WHERE %(kind)s::text = 'dead' AND k.status = 'dead' AND k.destination BETWEEN b.first AND b.last
     UNION ALL
    SELECT k.*, k.created_at FROM outbox.job k WHERE %(kind)s::text = 'unrouted' AND k.status = 'unrouted'
     UNION ALL
    SELECT k.*, k.created_at
      FROM outbox.job k, bound b
     WHERE %(kind)s::text IN ('waiting', 'retrying') AND k.destination BETWEEN b.first AND b.last
       AND (k.status = 'pending' OR (k.holds_lane AND k.entity_key IS NOT NULL))
       AND CASE WHEN %(kind)s::text = 'waiting' THEN k.status IN ('pending', 'blocked')
                ELSE k.status = 'pending' AND k.attempts > 0 AND k.run_at > now() END
)
SELECT j.destination, j.status, j.holds_lane, j.redrive, j.entity_key IS NOT NULL AS is_ordered,
       j.status = 'dead'
       AND (j.expires_at <= now()
            OR coalesce(j.scheduled_at, j.created_at)
               <= now() - (%(max_ages_s)s::jsonb ->> j.destination)::float8 * interval '1 s') IS TRUE AS past_expiry,
       count(*) AS jobs, min(j.id) AS id, CASE WHEN %(kind)s::text = 'retrying' THEN min(j.run_at) END AS retry_at
  FROM found j
 WHERE ((%(destination)s::text IS DISTINCT FROM 'ep.*' OR starts_with(j.destination, 'ep.'))
        AND (NOT %(without_endpoints)s::boolean OR starts_with(j.destination, 'ep.') IS NOT TRUE)
        AND (%(tenant)s::text IS NULL OR j.tenant = %(tenant)s::text)
        AND (%(topic)s::text IS NULL OR j.topic = %(topic)s::text
             OR (right(%(topic)s::text, 1) = '*' AND starts_with(j.topic, left(%(topic)s::text, -1))))
        AND (%(entity_key)s::text IS NULL OR j.entity_key = %(entity_key)s::text)
        AND (%(since)s::timestamptz IS NULL OR j.at >= %(since)s::timestamptz)
        AND (%(until)s::timestamptz IS NULL OR j.at <= %(until)s::timestamptz)) IS TRUE
   AND (num_nonnulls(%(error)s::text, %(exact_error)s::text) = 0
        OR (SELECT (%(error)s::text IS NULL OR strpos(lower(e.error), lower(%(error)s::text)) > 0)
                   AND (%(exact_error)s::text IS NULL OR coalesce(btrim(e.error), 'unknown') = %(exact_error)s::text)
              FROM (SELECT (SELECT (array_agg(a.error_class || ': ' || a.detail ORDER BY a.claim DESC))[1]
                              FROM outbox.attempt a
                             WHERE a.job_id = j.id) AS error
                    OFFSET 0) e))
 GROUP BY 1, 2, 3, 4, 5, 6
