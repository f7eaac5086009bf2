-- The `most` largest groups of dead letters that have the same destination, topic and last error. The filters are those of
-- jobs.sql, and `since` and `until` bound the time of death. `groups` is the number of all groups.
--
-- The cost grows with the dead letters of the selected destinations. No name sorts after 64 times z.
--
-- locks   none.
-- index   job_dead; attempt_pkey.
-- order   the largest first.
SELECT j.destination, j.topic, a.error, count(*) AS jobs, count(*) FILTER (WHERE j.holds_lane) AS blocking,
       min(j.finished_at) AS first_at, max(j.finished_at) AS last_at, count(*) OVER () AS groups
  FROM (SELECT k.id, k.destination, k.topic, k.tenant, k.entity_key, k.holds_lane, k.finished_at
          FROM outbox.job k
         WHERE k.status = 'dead'
           AND k.destination BETWEEN coalesce(nullif(%(destination)s::text, 'ep.*'), '')
                                 AND coalesce(nullif(%(destination)s::text, 'ep.*'), repeat('z', 64))
        OFFSET 0) j
  LEFT JOIN LATERAL (
       SELECT btrim(k.error_class || ': ' || k.detail) AS error
         FROM outbox.attempt k
        WHERE k.job_id = j.id
        ORDER BY k.claim DESC
        LIMIT 1) a ON true
 WHERE (%(destination)s::text IS DISTINCT FROM 'ep.*' OR starts_with(j.destination, 'ep.'))
   AND NOT (%(without_endpoints)s::boolean AND starts_with(j.destination, 'ep.'))
   AND (%(tenant)s::text IS NULL OR j.tenant = %(tenant)s::text)
   AND (%(topic)s::text IS NULL OR j.topic = %(topic)s::text
        OR (right(%(topic)s::text, 1) = '*' AND starts_with(j.topic, left(%(topic)s::text, -1))))
   AND (%(entity_key)s::text IS NULL OR j.entity_key = %(entity_key)s::text)
   AND (%(since)s::timestamptz IS NULL OR j.finished_at >= %(since)s::timestamptz)
   AND (%(until)s::timestamptz IS NULL OR j.finished_at <= %(until)s::timestamptz)
   AND (%(error)s::text IS NULL OR strpos(lower(a.error), lower(%(error)s::text)) > 0)
   AND (%(exact_error)s::text IS NULL OR coalesce(a.error, 'unknown') = %(exact_error)s::text)
 GROUP BY j.destination, j.topic, a.error
 ORDER BY count(*) DESC, j.destination, j.topic, a.error
 LIMIT %(most)s
