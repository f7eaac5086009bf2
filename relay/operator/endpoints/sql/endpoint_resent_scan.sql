-- Finds resent jobs to stop. Scans the tenant's next `batch_size` jobs after the id `after`, for up to `limit`
-- unfinished jobs of the endpoint `name` that have been delivered before. If endpoint_resent_unfinished.sql has found
-- them, the caller passes their `ids` and a `batch_size` of 0 instead.
--
-- A stop handles an entity as a whole, so a job is omitted if the job before it in its lane is also being resent. That
-- keeps later batches from counting the entity again. Id order is enough for this, except that a new job that has moved
-- does not separate the resent jobs around its id.
--
-- Returns one row: the `ids` and `entity_keys`, and the cursor for the next batch, which is null at the end.
--
-- locks   none; the stop checks the status again.
-- index   job_tenant, which the row comparison forces; job_pkey; job_lane; delivery_pkey.
-- order   id.
WITH batch AS MATERIALIZED (
    (SELECT j.id, j.destination, j.entity_key, j.redrive AND j.finished_at IS NULL AS is_resent
       FROM outbox.job j
      WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
      ORDER BY j.tenant, j.id
      LIMIT %(batch_size)s)
     UNION ALL
    SELECT j.id, j.destination, j.entity_key, j.redrive AND j.finished_at IS NULL
      FROM outbox.job j
     WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.tenant = %(tenant)s::text) IS TRUE
),
found AS MATERIALIZED (
    SELECT b.id, b.entity_key
      FROM batch b
     WHERE CASE WHEN b.is_resent AND b.destination = %(name)s::text
                THEN (SELECT true FROM outbox.delivery d WHERE d.job_id = b.id LIMIT 1)
                     AND (SELECT (SELECT true FROM outbox.delivery d WHERE d.job_id = h.id AND h.status <> 'dead' LIMIT 1)
                            FROM outbox.job h
                           WHERE h.holds_lane AND h.entity_key IS NOT NULL AND h.destination = ANY (ARRAY[b.destination])
                             AND h.entity_key = b.entity_key AND h.id < b.id AND (h.redrive OR h.relay_sequence IS NULL)
                           ORDER BY h.destination DESC, h.entity_key DESC, h.id DESC
                           LIMIT 1) IS NULL END
     ORDER BY b.id
     LIMIT %(limit)s
)
SELECT coalesce(array_agg(f.id ORDER BY f.id), '{}') AS ids,
       coalesce(array_agg(f.entity_key ORDER BY f.id), '{}') AS entity_keys,
       CASE WHEN count(*) = %(limit)s THEN max(f.id)
            ELSE (SELECT max(b.id) FROM batch b HAVING count(*) = %(batch_size)s) END AS last_scanned
  FROM found f
