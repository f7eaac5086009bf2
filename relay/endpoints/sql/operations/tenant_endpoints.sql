-- Returns a tenant's endpoints, or only endpoint `name`, with the state of their jobs. Counts are capped at `cap`.
-- `retried_topics` lists the topics of the next 25 retries of each priority, most frequent first.
--
-- Blocked jobs are indexed only in job_lane, and unordered jobs only in job_due, so `waiting` reads both. Each subquery
-- orders by its index, and BETWEEN keeps job_pkey out of the plan; see claim.sql.
--
-- This statement must also work for the role outbox_reader, so it neither reads credentials nor calls
-- outbox.first_run_at. As a result, `sealed` (the credentials are encrypted) stays true even while a later change is
-- still in plaintext. tenant_credentials.sql returns the accurate value.
--
-- locks   none.
-- index   endpoint_slot; job_due, job_lane, job_dead, job_standing.
-- order   oldest first.
SELECT e.name, e.tenant, e.origin, e.description, e.topics, e.filter::text, e.on_dead, e.idempotency_key, e.created_at,
       e.state, e.state_since, e.state_by, e.state_why, e.missed_from, e.missed_until, e.collects_until,
       e.key_id, e.key_id IS NOT NULL AS sealed, e.fault,
       has_column_privilege('outbox.endpoint', 'unsealed', 'SELECT') AS may_read_credentials,
       e.failing_since, e.failing_why, e.probing, e.probe_at, now() AS now,
       (e.probing AND e.sifts_until > now()) IS TRUE AS sifts,
       CASE WHEN e.learned_at > now() - interval '1 min' THEN e.learned_at_once END AS learned_at_once, e.learned_per_s,
       (SELECT min(j.run_at)
          FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
         CROSS JOIN unnest('{f,t}'::boolean[]) AS k (retries)
         CROSS JOIN LATERAL (
               SELECT d.run_at
                 FROM outbox.job d
                WHERE d.status = 'pending' AND d.destination = e.name
                  AND d.priority = p.priority AND (d.attempts > 0) = k.retries
                ORDER BY d.run_at, d.id
                LIMIT 1) j) AS first_run_at,
       ARRAY(SELECT r.topic
               FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
              CROSS JOIN unnest('{t}'::boolean[]) AS k (retries)
              CROSS JOIN LATERAL (
                    SELECT d.topic
                      FROM outbox.job d
                     WHERE d.status = 'pending' AND d.destination = e.name
                       AND d.priority = p.priority AND (d.attempts > 0) = k.retries
                     ORDER BY d.run_at, d.id
                     LIMIT 25) r
              GROUP BY r.topic
              ORDER BY count(*) DESC, r.topic) AS retried_topics,
       least(%(cap)s, greatest(due.jobs, due.unordered + lanes.jobs)) AS waiting,
       (SELECT count(*)
          FROM (SELECT
                  FROM outbox.job j
                 WHERE j.status = 'dead' AND j.destination BETWEEN e.name AND e.name
                 ORDER BY j.destination, j.id
                 LIMIT %(cap)s) d) AS dead,
       (SELECT j.id
          FROM outbox.job j
         WHERE j.status = 'dead' AND j.holds_lane AND j.destination BETWEEN e.name AND e.name
         ORDER BY j.destination, j.id
         LIMIT 1) AS blocking_job
  FROM outbox.endpoint e
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs, count(*) FILTER (WHERE p.entity_key IS NULL) AS unordered
         FROM (SELECT j.entity_key
                 FROM outbox.job j
                WHERE j.status = 'pending' AND j.destination BETWEEN e.name AND e.name
                ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
                LIMIT %(cap)s) p
       ) due
 CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE l.status IN ('pending', 'blocked')) AS jobs
         FROM (SELECT j.status
                 FROM outbox.job j
                WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination BETWEEN e.name AND e.name
                ORDER BY j.destination, j.entity_key, j.id
                LIMIT 2 * %(cap)s) l
       ) lanes
 WHERE e.tenant = %(tenant)s AND (%(name)s::text IS NULL OR e.name = %(name)s::text)
 ORDER BY e.created_at, e.slot
