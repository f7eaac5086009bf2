-- Counts by topic the events of the last day whose payload is marked as omitted instead of containing the row, among
-- the newest `jobs` jobs, with the reason of the newest as JSON. The copies of an event share its idempotency key.
--
-- The payload is matched as text, since a producer's job of the same topic may have \u0000, which no JSON operator
-- reads. A marked payload is small unless its key is large, so larger ones are not read.
--
-- locks   none.
-- index   job_pkey, backwards: at most `jobs` rows.
SELECT regexp_replace(n.topic, '[.][a-z]+$', '') AS topic, count(DISTINCT n.idempotency_key)::integer AS events,
       (array_agg(m.why ORDER BY n.id DESC))[1] AS why
  FROM (SELECT j.id, j.topic, j.idempotency_key, j.created_at, j.payload
          FROM outbox.job j
         ORDER BY j.id DESC
         LIMIT %(jobs)s) n
 CROSS JOIN LATERAL (
       SELECT CASE WHEN n.topic = ANY (%(topics)s::text[]) AND n.created_at > now() - interval '24 h'
                        AND pg_column_size(n.payload) < 2000 AND pg_column_compression(n.payload) IS NULL
                   THEN CASE WHEN strpos(n.payload::text, '"omitted": true') > 0
                             THEN substring(n.payload::text FROM $re$"omitted_because": ("(?:[^"\\]|\\.)*")}$$re$) END
              END
       OFFSET 0) m (why)
 WHERE m.why IS NOT NULL
 GROUP BY 1
