-- Deletes the finished jobs of `destinations`, whose retention is shorter than the longest. Scans `limit` jobs of any
-- destination that finished after the time `after`, plus any that tie with the last one. Returns the number scanned,
-- capped at `limit`, and the cursor for the next batch. Like prune_jobs.sql, keeps jobs that a replay or backfill
-- needs. The name 'ep.*' stands for all endpoints, and for the jobs that no endpoint subscribed to.
--
-- locks   SKIP LOCKED, as in prune_jobs.sql.
-- index   job_finished, then job_pkey; job_lane. Without IS TRUE, the planner may scan all of job_finished for each job.
-- order   oldest first.
WITH scanned AS MATERIALIZED (
    SELECT k.id, k.destination, k.finished_at
      FROM outbox.job k
     WHERE k.status IN ('done', 'discarded') AND k.finished_at > coalesce(%(after)s::timestamptz, '-infinity')
       AND k.finished_at < least(now() - %(age_s)s::float8 * interval '1 s', outbox.needed_since())
     ORDER BY k.finished_at
     FETCH FIRST (%(limit)s::bigint) ROWS WITH TIES
),
deleted AS (
    DELETE FROM outbox.job j
     WHERE j.id = ANY (ARRAY(
           SELECT l.id
             FROM scanned s
            CROSS JOIN LATERAL (
                  SELECT k.id
                    FROM outbox.job k
                   WHERE k.id = s.id AND (k.status IN ('done', 'discarded')) IS TRUE AND NOT (\ir awaits_resend.sql)
                     FOR UPDATE SKIP LOCKED
                  ) l
            WHERE CASE WHEN s.destination IS NULL OR starts_with(s.destination, 'ep.') THEN 'ep.*' ELSE s.destination END
                  = ANY (%(destinations)s::text[])))
    RETURNING j.finished_at, j.destination, j.status
),
\ir record_pruning.sql
SELECT least(count(*), %(limit)s::bigint)::integer AS rows, max(s.finished_at) AS up_to
  FROM scanned s
