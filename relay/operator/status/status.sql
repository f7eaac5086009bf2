-- Returns one row of job counts and state for each destination that is registered or has unfinished or dead jobs.
--
-- Only the first 100 unregistered destinations by name are returned, because producers can invent any number of names,
-- and each costs about 60 page reads. The scan skips all endpoints in one jump.
--
-- Every count stops at `cap`, so that the cost does not grow with the table. A count equal to `cap` is a lower bound.
-- Blocked jobs have no index of their own, so they are counted among the first `cap` jobs with `holds_lane`, and
-- `blocked_more` is true if there may be more. `done_per_s` is computed from the newest 2,000 finished jobs across all
-- destinations, within the last minute. If all 2,000 finished within one second, the rate is a lower bound, and
-- `rate_more` is true.
--
-- `large` lists the destinations whose backlog is so large that the caller will use the full count (backlog_count.sql)
-- anyway. Their counts of unfinished jobs stop at a tenth of the cap. The `cap` column is the cap that was applied.
--
-- While vacuum is blocked, job_due and job_running keep a dead tuple for every delivered job. This statement reads past
-- the dead tuples in job_due once. Two parameters avoid further work:
--
-- - If `running` is false, running jobs are counted only for retired and unregistered destinations, and are 0
--   elsewhere.
-- - `left_out` is null unless the caller has already listed the unfinished jobs from a watermark
--   (relay/engine/vacuum/watermarks.py). It then names the destinations that the watermark does not cover. For all
--   other destinations, no pending, running or blocked jobs are counted, and no dead tuples are read if they are
--   registered.
--
-- locks   none.
-- index   one per count: job_due, job_running, job_lane, job_dead, job_standing, job_finished. Unregistered names are
--         found by a skip scan of job_due, job_running and job_dead, in the gaps between registered names.
-- order   name.
WITH RECURSIVE step AS (
    SELECT '' AS name
     UNION ALL
    SELECT CASE WHEN starts_with(s.name, 'ep.')
                THEN least(\ir endpoints_end.sql,
                           (SELECT d.name FROM outbox.destination d WHERE d.name > s.name ORDER BY 1 LIMIT 1))
           WHEN gap.until IS NULL THEN least(
                (SELECT j.destination FROM outbox.job j
                  WHERE j.status = 'pending' AND j.destination > s.name ORDER BY 1 LIMIT 1),
                (SELECT j.destination FROM outbox.job j
                  WHERE j.status = 'running' AND j.destination > s.name ORDER BY 1 LIMIT 1),
                (SELECT j.destination FROM outbox.job j
                  WHERE j.status = 'dead' AND j.destination > s.name ORDER BY 1 LIMIT 1))
           ELSE least(
                (SELECT j.destination FROM outbox.job j
                  WHERE j.status = 'pending' AND j.destination > s.name AND j.destination < gap.until
                  ORDER BY 1 LIMIT 1),
                (SELECT j.destination FROM outbox.job j
                  WHERE j.status = 'running' AND j.destination > s.name AND j.destination < gap.until
                  ORDER BY 1 LIMIT 1),
                (SELECT j.destination FROM outbox.job j
                  WHERE j.status = 'dead' AND j.destination > s.name AND j.destination < gap.until
                  ORDER BY 1 LIMIT 1),
                gap.until)
           END
      FROM step s
      LEFT JOIN LATERAL (SELECT r.name AS until FROM outbox.destination r WHERE r.name > s.name ORDER BY 1 LIMIT 1) gap
           ON true
     WHERE s.name IS NOT NULL
),
finished AS MATERIALIZED (
    SELECT f.destination, count(*) FILTER (WHERE f.status = 'done') AS jobs,
           -- If the LIMIT was reached, the rows cover less than a minute. Use the time since the oldest row of any
           -- destination.
           CASE WHEN sum(count(*)) OVER () < 2000 THEN interval '1 minute'
                ELSE now() - min(min(f.finished_at)) OVER () END AS span
      FROM (SELECT j.destination, j.finished_at, j.status
              FROM outbox.job j
             WHERE j.status IN ('done', 'discarded') AND j.finished_at > now() - interval '1 minute'
             ORDER BY j.finished_at DESC
             LIMIT 2000) f
     GROUP BY f.destination
)
SELECT n.name, own.cap, d.name IS NOT NULL AS registered, d.retired_at IS NOT NULL AS retired, d.paused_why,
       due.jobs AS due, extract(epoch FROM greatest(due.oldest_age, first.oldest_age))::float8 AS oldest_due_age_s,
       least(own.cap, later.retrying + later.scheduled) AS later, later.retrying, later.scheduled, d.failing_since,
       running.jobs AS running, lanes.blocked AS blocked, lanes.more AS blocked_more,
       dead.jobs AS dead, blocking.jobs AS standing_lanes,
       coalesce(f.jobs / greatest(1.0, extract(epoch FROM f.span)), 0)::float8 AS done_per_s,
       (SELECT min(k.span) < interval '1 s' FROM finished k) IS TRUE AS rate_more
  FROM (SELECT r.name FROM outbox.destination r
         UNION ALL
        (SELECT s.name FROM step s
          WHERE s.name <> '' AND s.name NOT IN (SELECT r.name FROM outbox.destination r)
            AND NOT starts_with(s.name, 'ep.')
            -- The name that the scan jumps to after the endpoints is artificial. Exclude it, unless a producer has
            -- actually used it as a destination.
            AND (s.name <> \ir endpoints_end.sql
                 OR EXISTS (SELECT FROM outbox.job j
                             WHERE j.status = 'pending' AND j.destination = \ir endpoints_end.sql))
          LIMIT 100)) n
 CROSS JOIN LATERAL (
       SELECT (n.name <> ALL (%(left_out)s::text[])) IS TRUE AS is_listed,
              CASE WHEN n.name = ANY (%(large)s::text[]) THEN %(cap)s::integer / 10 ELSE %(cap)s::integer END AS cap
       OFFSET 0) own
  LEFT JOIN outbox.destination d ON d.name = n.name
  LEFT JOIN finished f ON f.destination = n.name
 CROSS JOIN LATERAL (
       -- Finds the first pending job in each index range (per priority, for first attempts and for retries). The counts
       -- below start from these jobs. They also supply the oldest age, because a capped count may never reach the range
       -- with the oldest job, which can be a retry or have a low priority.
       SELECT array_agg(level.priority) AS priorities, array_agg(kind.retries) AS retries,
              array_agg(j.run_at) AS run_ats, array_agg(j.id) AS ids,
              max(now() - coalesce(j.scheduled_at, j.created_at)) FILTER (WHERE j.run_at <= now()) AS oldest_age
         FROM unnest('{0,1,2,3}'::smallint[]) AS level (priority)
        CROSS JOIN unnest('{f,t}'::boolean[]) AS kind (retries)
        CROSS JOIN LATERAL (
              SELECT k.run_at, k.id, k.scheduled_at, k.created_at
                FROM outbox.job k
               WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                 AND (k.attempts > 0) = kind.retries
               ORDER BY k.run_at, k.id
               LIMIT 1) j
        WHERE NOT own.is_listed) first
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs, max(now() - coalesce(c.scheduled_at, c.created_at)) AS oldest_age
         FROM (SELECT j.scheduled_at, j.created_at
                 FROM unnest(first.priorities, first.retries, first.run_ats, first.ids)
                      AS r (priority, retries, run_at, id)
                CROSS JOIN LATERAL (
                      SELECT k.scheduled_at, k.created_at
                        FROM outbox.job k
                       WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = r.priority
                         AND (k.attempts > 0) = r.retries AND (k.run_at, k.id) >= (r.run_at, r.id) AND k.run_at <= now()
                       ORDER BY k.run_at, k.id
                       LIMIT own.cap) j
                LIMIT own.cap) c) due
 CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE kind.retries) AS retrying, count(*) FILTER (WHERE NOT kind.retries) AS scheduled
         FROM unnest('{f,t}'::boolean[]) AS kind (retries)
        CROSS JOIN LATERAL (
              SELECT
                FROM unnest(first.priorities, first.retries) AS r (priority, retries)
               CROSS JOIN LATERAL (
                     SELECT
                       FROM outbox.job k
                      WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = r.priority
                        AND (k.attempts > 0) = r.retries AND k.run_at > now() AND r.retries = kind.retries
                      LIMIT own.cap) j
               LIMIT own.cap) c) later
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs
         FROM (SELECT
                 FROM outbox.job j
                WHERE j.status = 'running' AND j.destination = n.name AND NOT own.is_listed
                  AND (%(running)s::boolean OR d.name IS NULL OR d.retired_at IS NOT NULL)
                LIMIT own.cap) c) running
 CROSS JOIN LATERAL (
       SELECT count(*) FILTER (WHERE c.status = 'blocked') AS blocked, count(*) = own.cap AS more
         FROM (SELECT j.status
                 FROM outbox.job j
                WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = n.name AND NOT own.is_listed
                ORDER BY j.destination, j.entity_key, j.id
                LIMIT own.cap) c) lanes
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs
         FROM (SELECT FROM outbox.job j WHERE j.status = 'dead' AND j.destination = n.name LIMIT %(cap)s) c) dead
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs
         FROM (SELECT
                 FROM outbox.job j
                WHERE j.status = 'dead' AND j.holds_lane AND j.destination = n.name
                LIMIT %(cap)s) c) blocking
 ORDER BY n.name
