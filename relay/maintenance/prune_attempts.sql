-- Deletes up to `limit` failed attempts that are past their retention, and returns the cursor for the next batch; see
-- prune_jobs.sql. A dead letter's last attempt records why it failed, so that row is kept and only its response is
-- cleared.
--
-- Reads at most `scanned` attempts. Kept rows whose response is already cleared do not count toward `limit`. Every
-- replica starts at the oldest row, so a short-lived replica would otherwise never get past them. `rows` equals `limit`
-- if more may follow.
--
-- locks   SKIP LOCKED, so that two replicas can delete concurrently.
-- index   attempt_failed_at, then attempt_pkey; job_pkey. Without IS TRUE, the planner may choose an index of dead
--         letters.
-- order   oldest first.
WITH scanned AS MATERIALIZED (
    SELECT b.job_id, b.claim, b.failed_at, b.response <> '' AS has_response,
           (SELECT true
              FROM outbox.job j
             WHERE j.id = b.job_id AND (j.status = 'dead') IS TRUE
               AND b.claim = (SELECT k.claim FROM outbox.attempt k WHERE k.job_id = b.job_id
                                ORDER BY k.claim DESC LIMIT 1)
           ) IS NOT NULL AS is_reason
      FROM (SELECT a.job_id, a.claim, a.failed_at, a.response
              FROM outbox.attempt a
             WHERE a.failed_at >= coalesce(%(after)s::timestamptz, '-infinity')
               AND a.failed_at < now() - %(age_s)s::float8 * interval '1 s'
             ORDER BY a.failed_at
             LIMIT %(scanned)s) b
),
old AS MATERIALIZED (
    SELECT s.*
      FROM scanned s
     CROSS JOIN LATERAL (
           SELECT FROM outbox.attempt k WHERE k.job_id = s.job_id AND k.claim = s.claim FOR UPDATE SKIP LOCKED) locked
     WHERE s.has_response OR NOT s.is_reason
     LIMIT %(limit)s
),
deleted AS (
    DELETE FROM outbox.attempt a
     WHERE a.job_id = ANY (ARRAY(SELECT o.job_id FROM old o WHERE NOT o.is_reason))
       AND ((a.job_id, a.claim) IN (SELECT o.job_id, o.claim FROM old o WHERE NOT o.is_reason)) IS TRUE
),
emptied AS (
    UPDATE outbox.attempt a
       SET response = ''
     WHERE a.job_id = ANY (ARRAY(SELECT o.job_id FROM old o WHERE o.is_reason))
       AND ((a.job_id, a.claim) IN (SELECT o.job_id, o.claim FROM old o WHERE o.is_reason)) IS TRUE
)
SELECT CASE WHEN count(*) = %(limit)s THEN count(*)
            WHEN (SELECT count(*) FROM scanned) = %(scanned)s THEN %(limit)s
            ELSE count(*) END::integer AS rows,
       CASE WHEN count(*) = %(limit)s THEN max(o.failed_at) ELSE (SELECT max(s.failed_at) FROM scanned s) END AS up_to
  FROM old o
