-- Scans `cap` jobs on each side of job `id`, and returns the nearest `limit` jobs that belong to the entity. Job `id`
-- itself is included.
--
-- locks   none.
-- index   job_pkey.
-- order   distance from `id`.
SELECT n.id
  FROM ((SELECT j.id, j.entity_key, j.tenant FROM outbox.job j
          WHERE j.id < %(id)s::bigint ORDER BY j.id DESC LIMIT %(cap)s)
         UNION ALL
        (SELECT j.id, j.entity_key, j.tenant FROM outbox.job j
          WHERE j.id >= %(id)s::bigint ORDER BY j.id LIMIT %(cap)s)) n
 WHERE n.entity_key = %(entity_key)s::text AND (%(tenant)s::text IS NULL OR n.tenant = %(tenant)s::text)
 ORDER BY abs(n.id - %(id)s::bigint)
 LIMIT %(limit)s
