-- Returns a tenant's next `batch_size` jobs after the id `after`, for an erasure. If `erased_at` is given, `spared`
-- marks the jobs that belong to a newer tenant with the same name, which must be kept.
--
-- locks   none.
-- index   job_tenant, which the row comparison forces; endpoint_pkey.
-- order   id.
SELECT j.id, j.destination, j.entity_key, j.status, j.holds_lane,
       %(erased_at)s::timestamptz IS NOT NULL
       AND (j.created_at > %(erased_at)s::timestamptz
            OR (SELECT e.name FROM outbox.endpoint e WHERE e.name = j.destination) IS NOT NULL) AS spared
  FROM outbox.job j
 WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
 ORDER BY j.tenant, j.id
 LIMIT %(batch_size)s
