-- Returns the idempotency keys that these destinations have among the newest `limit` jobs. Random UUIDs (the default
-- keys) are excluded, because they do not collide.
--
-- locks   none.
-- index   job_pkey, scanned backward for at most `limit` rows.
SELECT DISTINCT newest.destination, newest.idempotency_key
  FROM (SELECT j.destination, j.idempotency_key FROM outbox.job j ORDER BY j.id DESC LIMIT %(limit)s) newest
 WHERE newest.destination = ANY (%(destinations)s::text[])
   AND newest.idempotency_key !~ '^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}$'
