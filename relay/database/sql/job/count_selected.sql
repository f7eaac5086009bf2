-- Counts the jobs that a bulk change would select, grouped by everything that decides whether a job may be changed.
--
-- `kind` is `dead`, `unrouted`, `waiting` for pending and blocked jobs, `retrying` for those that wait for their retry or
-- for their endpoint's probe, or `any` for the jobs in any status from `after_id` to `up_to`. The filters are those of
-- jobs.sql; for dead and discarded jobs, `since` and `until` bound their end. `max_ages_s` is that of by_id.sql.
--
-- A `limit` keeps the jobs that the change reaches first: `by_id`, or else by `part` and destination.
--
-- Runs after backlog_settings.sql, so that it can read each page of the table once. No name sorts after 64 times z.
--
-- locks   none.
-- index   job_dead, job_unrouted, job_due and job_lane, or job_pkey for `any`; endpoint_probe; attempt_pkey for a filter
--         by error.
-- order   none.
WITH bound AS NOT MATERIALIZED (
    SELECT coalesce(nullif(%(destination)s::text, 'ep.*'), '') AS first,
           coalesce(nullif(%(destination)s::text, 'ep.*'), repeat('z', 64)) AS last
),
found AS NOT MATERIALIZED (
    SELECT k.*, k.finished_at AS at, 0 AS part
      FROM outbox.job k, bound b
     WHERE %(kind)s::text = 'dead' AND k.status = 'dead' AND k.destination BETWEEN b.first AND b.last
     UNION ALL
    SELECT k.*, k.created_at, 0 FROM outbox.job k WHERE %(kind)s::text = 'unrouted' AND k.status = 'unrouted'
     UNION ALL
    SELECT k.*, k.created_at, (k.entity_key IS NULL)::integer
      FROM outbox.job k, bound b
     WHERE %(kind)s::text = 'waiting' AND k.destination BETWEEN b.first AND b.last
       AND (k.status = 'pending' OR (k.holds_lane AND k.entity_key IS NOT NULL))
       AND (k.status IN ('pending', 'blocked')) IS TRUE
     UNION ALL
    SELECT k.*, k.created_at, 0
      FROM bound b, outbox.endpoint e
     CROSS JOIN LATERAL (
           SELECT w.* FROM outbox.job w WHERE w.status = 'pending' AND w.destination = e.name AND w.run_at <= now() OFFSET 0
           ) k
     WHERE %(kind)s::text = 'retrying' AND e.probe_at > now()
       AND (e.name BETWEEN b.first AND b.last AND e.state = 'active' AND e.fault IS NULL) IS TRUE
     UNION ALL
    SELECT k.*, k.created_at, 1
      FROM outbox.job k, bound b
     WHERE %(kind)s::text = 'retrying' AND k.destination BETWEEN b.first AND b.last
       AND k.status = 'pending' AND k.attempts > 0 AND k.run_at > now()
     UNION ALL
    SELECT k.*, CASE WHEN %(discard_reason)s::text IS NULL THEN k.created_at ELSE k.finished_at END, 0
      FROM outbox.job k
     WHERE %(kind)s::text = 'any' AND k.id > %(after_id)s::bigint AND k.id <= %(up_to)s::bigint
),
selected AS NOT MATERIALIZED (
    SELECT j.id, j.part, j.destination, j.status, j.holds_lane, j.redrive, j.discard_reason, j.run_at,
           j.entity_key IS NOT NULL AS is_ordered,
           j.status IN ('dead', 'discarded')
           AND (j.expires_at <= now()
                OR coalesce(j.scheduled_at, j.created_at)
                   <= now() - (%(max_ages_s)s::jsonb ->> j.destination)::float8 * interval '1 s') IS TRUE AS past_expiry
      FROM found j
     WHERE ((%(entity_key)s::text IS NULL OR j.entity_key = %(entity_key)s::text)
            AND (%(idempotency_key)s::text IS NULL OR j.idempotency_key = %(idempotency_key)s::text)
            AND (%(discard_reason)s::text IS NULL OR j.discard_reason = %(discard_reason)s::text)
            AND (%(destination)s::text IS NULL OR j.destination = %(destination)s::text
                 OR (%(destination)s::text = 'ep.*' AND starts_with(j.destination, 'ep.')))
            AND (NOT %(without_endpoints)s::boolean OR starts_with(j.destination, 'ep.') IS NOT TRUE)
            AND (%(tenant)s::text IS NULL OR j.tenant = %(tenant)s::text)
            AND (%(topic)s::text IS NULL OR j.topic = %(topic)s::text
                 OR (right(%(topic)s::text, 1) = '*' AND starts_with(j.topic, left(%(topic)s::text, -1))))
            AND (%(since)s::timestamptz IS NULL OR j.at >= %(since)s::timestamptz)
            AND (%(until)s::timestamptz IS NULL OR j.at <= %(until)s::timestamptz)) IS TRUE
       AND (num_nonnulls(%(error)s::text, %(exact_error)s::text) = 0
            OR (SELECT (%(error)s::text IS NULL OR strpos(lower(e.error), lower(%(error)s::text)) > 0)
                       AND (%(exact_error)s::text IS NULL OR coalesce(btrim(e.error), 'unknown') = %(exact_error)s::text)
                  FROM (SELECT (SELECT (array_agg(a.error_class || ': ' || a.detail ORDER BY a.claim DESC))[1]
                                  FROM outbox.attempt a
                                 WHERE a.job_id = j.id) AS error
                        OFFSET 0) e))
)
SELECT j.destination, j.status, j.holds_lane, j.redrive, j.discard_reason, j.is_ordered, j.past_expiry,
       count(*) AS jobs, min(j.id) AS id, CASE WHEN %(kind)s::text = 'retrying' THEN min(j.run_at) END AS retry_at
  FROM (SELECT s.* FROM selected s WHERE %(limit)s::bigint IS NULL
         UNION ALL
        (SELECT s.*
           FROM selected s
          WHERE %(limit)s::bigint IS NOT NULL
          ORDER BY CASE WHEN %(by_id)s::boolean THEN s.id END, s.part, s.destination, s.id
          LIMIT %(limit)s::bigint)) j
 GROUP BY 1, 2, 3, 4, 5, 6, 7
