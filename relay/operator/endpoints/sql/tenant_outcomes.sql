-- Counts recent job outcomes for each endpoint of a tenant. Scans the tenant's newest `batch_size` jobs, and counts the
-- newest `limit` of them per endpoint. Discarded jobs are excluded. The counts are computed on demand, because a stored
-- counter would add a write to every delivery.
--
-- locks   none.
-- index   job_tenant, as in scan_tenant.sql; endpoint_slot.
-- order   oldest endpoint first.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.destination, j.status, j.attempts, j.finished_at
      FROM outbox.job j
     WHERE (j.tenant, j.id) <= (%(tenant)s::text, 9223372036854775807) AND j.tenant >= %(tenant)s::text
     ORDER BY j.tenant DESC, j.id DESC
     LIMIT %(batch_size)s
)
SELECT e.name AS endpoint, c.*
  FROM outbox.endpoint e
 CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE n.status = 'done') AS delivered,
              count(*) FILTER (WHERE n.status = 'dead') AS dead,
              count(*) FILTER (WHERE n.finished_at IS NULL AND n.has_failed) AS retrying,
              count(*) FILTER (WHERE n.finished_at IS NULL AND NOT n.has_failed) AS waiting,
              max(n.finished_at) FILTER (WHERE n.status = 'done') AS delivered_at
         FROM (SELECT s.status, s.finished_at, s.attempts > (s.status = 'running')::integer AS has_failed
                 FROM scanned s
                WHERE s.destination = e.name AND s.status <> 'discarded'
                ORDER BY s.id DESC
                LIMIT %(limit)s) n
       ) c
 WHERE e.tenant = %(tenant)s::text
 ORDER BY e.created_at, e.slot
