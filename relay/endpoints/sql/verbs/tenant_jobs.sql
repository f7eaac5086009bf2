-- Scans `width` jobs of a tenant: down from the id `before`, or up from the id `after`. One of the two is null. Returns
-- the ids of up to `most` jobs of endpoints that match, and the last id scanned if more may follow. A filter that is
-- null matches everything.
--
-- Unless `ids` is null, it scans these instead; see tenant_open_jobs.sql.
--
-- The walk down ends at a job that had finished before `since`, for the reason in jobs.sql.
--
-- locks   none.
-- index   job_tenant, or job_pkey for `ids`. A comparison of rows can only be read from job_tenant.
-- order   that of the walk.
WITH scanned AS MATERIALIZED (
    (SELECT j.id, j.destination, j.topic, j.entity_key, j.status, j.idempotency_key, j.created_at, j.finished_at,
            j.discard_reason, -j.id AS place
       FROM outbox.job j
      WHERE %(before)s::bigint IS NOT NULL AND %(ids)s::bigint[] IS NULL
        AND (j.tenant, j.id) < (%(tenant)s::text, %(before)s::bigint) AND j.tenant >= %(tenant)s::text
      ORDER BY j.tenant DESC, j.id DESC
      LIMIT %(width)s)
     UNION ALL
    (SELECT j.id, j.destination, j.topic, j.entity_key, j.status, j.idempotency_key, j.created_at, j.finished_at,
            j.discard_reason, j.id AS place
       FROM outbox.job j
      WHERE %(after)s::bigint IS NOT NULL AND %(ids)s::bigint[] IS NULL
        AND (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
      ORDER BY j.tenant, j.id
      LIMIT %(width)s)
     UNION ALL
    SELECT j.id, j.destination, j.topic, j.entity_key, j.status, j.idempotency_key, j.created_at, j.finished_at,
           j.discard_reason, CASE WHEN %(after)s::bigint IS NULL THEN -j.id ELSE j.id END AS place
      FROM outbox.job j
     WHERE %(ids)s::bigint[] IS NOT NULL AND j.id = ANY (%(ids)s::bigint[])
       AND (j.tenant = %(tenant)s::text AND (j.id < %(before)s::bigint OR j.id > %(after)s::bigint)) IS TRUE
)
SELECT ARRAY(SELECT s.id
               FROM scanned s
              WHERE starts_with(s.destination, 'ep.') AND s.discard_reason IS DISTINCT FROM 'forbidden'
                AND (%(endpoint)s::text IS NULL OR s.destination = %(endpoint)s::text)
                AND (%(topic)s::text IS NULL OR s.topic = %(topic)s::text
                     OR (right(%(topic)s::text, 1) = '*' AND starts_with(s.topic, left(%(topic)s::text, -1))))
                AND (%(entity_key)s::text IS NULL OR s.entity_key = %(entity_key)s::text)
                AND (%(status)s::text IS NULL OR s.status = %(status)s::text)
                AND (%(idempotency_key)s::text IS NULL OR s.idempotency_key = %(idempotency_key)s::text)
                AND (%(since)s::timestamptz IS NULL OR s.created_at >= %(since)s::timestamptz)
                AND (%(until)s::timestamptz IS NULL OR s.created_at <= %(until)s::timestamptz)
              ORDER BY s.place
              LIMIT %(most)s) AS ids,
       (SELECT abs(max(s.place))
          FROM scanned s
        HAVING count(*) = %(width)s
           AND bool_or(%(before)s::bigint IS NOT NULL AND s.finished_at > s.created_at
                       AND s.finished_at < %(since)s::timestamptz - interval '1 min') IS NOT TRUE) AS last_scanned
