-- Scans `cap` jobs on each side of job `id`, and returns the nearest `limit` jobs that belong to the entity. Job `id`
-- itself is included.
--
-- locks   none.
-- index   job_pkey.
-- order   distance from `id`, counted in jobs, because a restart leaves a large gap in the ids.
SELECT n.id
  FROM ((SELECT j.id, j.entity_key, j.tenant, row_number() OVER (ORDER BY j.id DESC) AS distance
           FROM (SELECT k.id, k.entity_key, k.tenant FROM outbox.job k
                  WHERE k.id < %(id)s::bigint ORDER BY k.id DESC LIMIT %(cap)s) j)
         UNION ALL
        (SELECT j.id, j.entity_key, j.tenant, row_number() OVER (ORDER BY j.id) - 1
           FROM (SELECT k.id, k.entity_key, k.tenant FROM outbox.job k
                  WHERE k.id >= %(id)s::bigint ORDER BY k.id LIMIT %(cap)s) j)) n
 WHERE n.entity_key = %(entity_key)s::text AND (%(tenant)s::text IS NULL OR n.tenant = %(tenant)s::text)
 ORDER BY n.distance, n.id
 LIMIT %(limit)s
