-- Ends the backoff of jobs that are waiting for a retry, so that they are due now, and writes audit log entries. If
-- `reset_attempts` is true, also resets their attempt count. A job counts as waiting until its planned attempt, even if
-- an early try (an extra retry that does not count as an attempt) is already due.
--
-- The next request counts as the planned attempt, not as an early try. Only timestamps and `attempts` change, so a job
-- keeps its position in its entity's order. PostgreSQL may first apply the update to an older row version in which the
-- job was running, and the new values are valid for that row too (see claim.sql).
--
-- locks   the jobs. Waits for each lock, and then rechecks the job's state.
-- index   job_pkey. Without IS TRUE, the planner may scan all of job_due for each job.
-- order   by id, as passed in.
WITH found AS MATERIALIZED (
    SELECT j.id, j.attempts
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.id, k.attempts
             FROM outbox.job k
            WHERE k.id = i.id AND (k.status = 'pending' AND k.attempts > 0) IS TRUE
              AND greatest(k.run_at, k.planned_at) > now()
              FOR UPDATE
           ) j
),
retried AS (
    UPDATE outbox.job j
       SET run_at = now(), planned_at = CASE WHEN j.run_at <= j.planned_at THEN now() END,
           attempts = CASE WHEN %(reset_attempts)s::boolean THEN 0 ELSE j.attempts END
     WHERE j.id = ANY (ARRAY(SELECT f.id FROM found f))
    RETURNING j.id, j.destination, j.entity_key
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'retry', r.id, r.destination,
           jsonb_strip_nulls(jsonb_build_object(
               'attempts_reset', CASE WHEN %(reset_attempts)s::boolean THEN f.attempts END, 'why', %(why)s::text))
      FROM retried r
      JOIN found f ON f.id = r.id
)
SELECT r.id, r.destination, r.entity_key, false AS marked FROM retried r
