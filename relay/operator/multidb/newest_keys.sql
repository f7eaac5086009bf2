-- The idempotency keys of these destinations among the newest jobs, without the random ones that are the default.
--
-- locks   none.
-- index   job_pkey, backwards: at limit `limit` rows.
SELECT DISTINCT newest.destination, newest.idempotency_key
  FROM (SELECT j.destination, j.idempotency_key FROM outbox.job j ORDER BY j.id DESC LIMIT %(limit)s) newest
 WHERE newest.destination = ANY (%(destinations)s::text[])
   AND newest.idempotency_key !~ '^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}$'
