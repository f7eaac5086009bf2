-- Finds jobs to resend that a filter discarded. Scans about `batch_size` of the tenant's jobs after the position
-- `after`, and returns the `ids` and `positions` of up to `limit` of the endpoint's jobs that were discarded at or
-- after `since`, and whose topic is among `topics`. `last_scanned` is the next batch's cursor, or null at the end.
--
-- locks   none; redrive.sql checks the status again.
-- index   job_tenant, which the row comparison forces; changed_position_pkey and job_pkey.
-- order   position.
WITH by_id AS MATERIALIZED (
    SELECT j.id, outbox.position_of(j) AS position, j.destination, j.topic, j.discard_reason, j.finished_at
      FROM outbox.job j
     WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
     ORDER BY j.tenant, j.id
     LIMIT %(batch_size)s
),
\ir position_batch.sql,
found AS (
    SELECT s.id, s.position
      FROM (SELECT * FROM by_id
             UNION ALL
            SELECT c.id, c.position, j.destination, j.topic, j.discard_reason, j.finished_at
              FROM carried c
             CROSS JOIN LATERAL (SELECT k.* FROM outbox.job k WHERE k.id = c.id LIMIT 1) j) s
     WHERE s.destination = %(name)s::text AND s.discard_reason = 'filtered'
       AND s.finished_at >= %(since)s::timestamptz AND s.topic = ANY (%(topics)s::text[])
       AND (s.position > (SELECT e.position FROM batch_end e)) IS NOT TRUE
     ORDER BY s.position
     LIMIT %(limit)s
)
SELECT coalesce(array_agg(f.id ORDER BY f.position), '{}') AS ids,
       coalesce(array_agg(f.position ORDER BY f.position), '{}') AS positions,
       (SELECT e.position FROM batch_end e) AS last_scanned
  FROM found f
