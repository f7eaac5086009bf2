-- Finds resent jobs to stop. Scans the tenant's next `batch_size` jobs after the id `after`, for up to `limit`
-- unfinished jobs of the endpoint `name` that have been delivered before. If endpoint_resent_unfinished.sql has found
-- them, the caller passes their `ids` and a `batch_size` of 0 instead.
--
-- Returns one row: their `ids` and `entity_keys`, how many of them are `running`, and the cursor for the next batch,
-- which is null at the end.
--
-- locks   none; stop_resend.sql checks the status again.
-- index   job_tenant, which the row comparison forces; job_pkey; delivery_pkey.
-- order   id.
WITH batch AS MATERIALIZED (
    (SELECT j.id, j.destination, j.entity_key, j.status, j.redrive AND j.finished_at IS NULL AS is_resent
       FROM outbox.job j
      WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
      ORDER BY j.tenant, j.id
      LIMIT %(batch_size)s)
     UNION ALL
    SELECT j.id, j.destination, j.entity_key, j.status, j.redrive AND j.finished_at IS NULL
      FROM outbox.job j
     WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.tenant = %(tenant)s::text) IS TRUE
),
found AS MATERIALIZED (
    SELECT b.id, b.entity_key, b.status
      FROM batch b
     WHERE CASE WHEN b.is_resent AND b.destination = %(name)s::text
                THEN (SELECT true FROM outbox.delivery d WHERE d.job_id = b.id LIMIT 1) END
     ORDER BY b.id
     LIMIT %(limit)s
)
SELECT coalesce(array_agg(f.id ORDER BY f.id), '{}') AS ids,
       array_remove(coalesce(array_agg(f.entity_key), '{}'), NULL) AS entity_keys,
       count(*) FILTER (WHERE f.status = 'running') AS running,
       CASE WHEN count(*) = %(limit)s THEN max(f.id)
            ELSE (SELECT max(b.id) FROM batch b HAVING count(*) = %(batch_size)s) END AS last_scanned
  FROM found f
