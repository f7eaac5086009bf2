-- Finds the same jobs as endpoint_delivered_late.sql, but at a cost that does not depend on other tenants. Reads the
-- tenant's next `cap` jobs after the id `searched`. `last_searched` is the cursor for the next page, or null once the
-- search has reached the id `after`.
--
-- locks   none.
-- index   job_tenant, which the row comparison forces; job_pkey; operation_job; delivery_pkey.
-- order   id.
WITH candidate AS MATERIALIZED (
    SELECT j.id,
           j.destination = %(name)s::text
           AND CASE WHEN j.status IN ('done', 'discarded') THEN j.finished_at >= %(since)s::timestamptz
                    ELSE j.redrive AND (j.status = 'dead' OR j.entity_key IS NOT NULL) END AS is_wanted
      FROM outbox.job j
     WHERE (j.tenant, j.id) > (%(tenant)s::text, %(searched)s::bigint) AND j.tenant <= %(tenant)s::text
     ORDER BY j.tenant, j.id
     LIMIT %(cap)s
)
SELECT \ir late_jobs.sql,
       (SELECT max(c.id) FROM candidate c HAVING count(*) = %(cap)s AND max(c.id) < %(after)s::bigint) AS last_searched
  FROM outbox.job j
 WHERE j.id = ANY (ARRAY(SELECT c.id FROM candidate c WHERE c.is_wanted AND c.id <= %(after)s::bigint))
