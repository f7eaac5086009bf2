-- The next `width` jobs of a tenant after the id `after`, for an erasure.
--
-- locks   none.
-- index   job_tenant. A comparison of rows can only be read from that index.
-- order   id.
SELECT j.id, j.destination, j.entity_key, j.status, j.holds_lane
  FROM outbox.job j
 WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
 ORDER BY j.tenant, j.id
 LIMIT %(width)s
