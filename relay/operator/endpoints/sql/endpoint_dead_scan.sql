-- Finds jobs to resend. Scans about `batch_size` dead jobs of an endpoint after the position `after`, and returns
-- the `ids` and `positions` of up to `limit` jobs that died at or after `since`, belong to `tenant`, and have a topic
-- that is still in the catalog. `last_scanned` is the cursor for the next batch, or null at the end.
--
-- locks   none; redrive.sql checks the status again.
-- index   job_dead; changed_position_pkey and job_pkey; topic_pkey.
-- order   position.
WITH by_id AS MATERIALIZED (
    SELECT j.id, outbox.position_of(j) AS position, j.tenant, j.topic, j.finished_at
      FROM outbox.job j
     WHERE j.status = 'dead' AND (j.destination, j.id) > (%(name)s::text, %(after)s::bigint)
       AND j.destination <= %(name)s::text
     ORDER BY j.destination, j.id
     LIMIT %(batch_size)s
),
\ir position_batch.sql,
found AS (
    SELECT s.id, s.position
      FROM (SELECT * FROM by_id
             UNION ALL
            SELECT c.id, c.position, j.tenant, j.topic, j.finished_at
              FROM carried c
             CROSS JOIN LATERAL (SELECT k.* FROM outbox.job k WHERE k.id = c.id LIMIT 1) j
             WHERE j.status = 'dead' AND j.destination = %(name)s::text) s
     WHERE s.tenant = %(tenant)s::text AND s.finished_at >= %(since)s::timestamptz
       AND (s.position > (SELECT e.position FROM batch_end e)) IS NOT TRUE
       AND EXISTS (SELECT FROM outbox.topic t WHERE t.name = s.topic)
     ORDER BY s.position
     LIMIT %(limit)s
)
SELECT coalesce(array_agg(f.id ORDER BY f.position), '{}') AS ids,
       coalesce(array_agg(f.position ORDER BY f.position), '{}') AS positions,
       (SELECT e.position FROM batch_end e) AS last_scanned
  FROM found f
