-- Consumes the next `batch_size` due rows of outbox.expiry, the schedule of expiry checks, and returns one row for
-- each. `expired` is true if the job is waiting and past its `expires_at`.
--
-- An unfinished job gets another check at its `expires_at`, or in an hour if that is sooner. If it has already expired,
-- the check is in 15 s, because the job may be running now, or the caller may fail to discard it.
--
-- locks   the outbox.expiry rows, SKIP LOCKED: another replica is checking the locked rows. Jobs are not locked.
-- index   expiry_pkey; job_pkey.
-- order   check_at.
WITH due AS MATERIALIZED (
    SELECT e.check_at, e.job_id
      FROM outbox.expiry e
     WHERE e.check_at <= now()
     ORDER BY e.check_at, e.job_id
     LIMIT %(batch_size)s
       FOR UPDATE SKIP LOCKED
),
found AS MATERIALIZED (
    SELECT d.job_id, j.destination, j.entity_key, j.status, j.expires_at
      FROM due d
      LEFT JOIN LATERAL (
           SELECT k.destination, k.entity_key, k.status, k.expires_at
             FROM outbox.job k
            WHERE k.id = d.job_id AND (k.status IN ('pending', 'blocked', 'running') AND k.revived IS NOT TRUE) IS TRUE
            LIMIT 1
           ) j ON true
),
deleted AS (
    DELETE FROM outbox.expiry e USING due d WHERE e.check_at = ANY (ARRAY[d.check_at]) AND e.job_id = d.job_id
),
rescheduled AS (
    INSERT INTO outbox.expiry (check_at, job_id)
    SELECT CASE WHEN f.expires_at <= now() THEN now() + interval '15 s'
                ELSE least(f.expires_at, now() + interval '1 h') END, f.job_id
      FROM found f
     WHERE f.expires_at IS NOT NULL
        ON CONFLICT DO NOTHING
)
SELECT f.job_id, f.destination, f.entity_key, (f.status <> 'running' AND f.expires_at <= now()) IS TRUE AS expired
  FROM found f
