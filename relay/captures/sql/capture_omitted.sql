-- Counts, per topic, the last day's events whose payload contains an "omitted" marker instead of the row. Reads only
-- the newest `jobs` jobs. `why` is the reason given in the newest such event, as JSON. The jobs of one event share an
-- idempotency key, so each event counts once.
--
-- The payload is matched as text, because a producer's job with the same topic may contain \u0000, which JSON operators
-- reject. Large payloads are skipped: a payload with the marker is small unless the row's key is large.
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
