-- Counts the jobs that a backfill of a new destination with the subscriptions `topics` would copy, although it is not
-- known whether a producer addressed them to the source. Also returns their latest `created_at`, and the last id
-- scanned. Scans `batch_size` jobs of all destinations after the id `after`.
--
-- locks   none.
-- index   job_pkey.
-- order   id.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.created_at,
           j.routed IS NULL AND j.destination = %(source)s AND j.status <> 'discarded'
           AND (%(since)s::timestamptz IS NULL OR j.created_at >= %(since)s::timestamptz)
           AND (%(topic)s::text IS NULL OR j.topic = %(topic)s::text
                OR (right(%(topic)s::text, 1) = '*' AND starts_with(j.topic, left(%(topic)s::text, -1))))
           AND outbox.matches_topic(%(topics)s::text[], j.topic) AS is_unknown
      FROM outbox.job j
     WHERE j.id > %(after)s::bigint AND j.id <= %(up_to)s::bigint
     ORDER BY j.id
     LIMIT %(batch_size)s
)
SELECT max(s.id) AS last_id, count(*) FILTER (WHERE s.is_unknown) AS unknown,
       max(s.created_at) FILTER (WHERE s.is_unknown) AS unknown_until
  FROM scanned s
