-- The next `batch_size` jobs of a tenant after the id `after`, for an erasure. If that was made at `erased_at`, the jobs of
-- a later tenant of the same name are `spared`.
--
-- locks   none.
-- index   job_tenant, since a comparison of rows can only be read from that index; endpoint_pkey.
-- order   id.
SELECT j.id, j.destination, j.entity_key, j.status, j.holds_lane,
       %(erased_at)s::timestamptz IS NOT NULL
       AND (j.created_at > %(erased_at)s::timestamptz
            OR (SELECT e.name FROM outbox.endpoint e WHERE e.name = j.destination) IS NOT NULL) AS spared
  FROM outbox.job j
 WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
 ORDER BY j.tenant, j.id
 LIMIT %(batch_size)s
