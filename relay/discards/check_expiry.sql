-- Takes the next `batch_size` rows of outbox.expiry whose time has come, and checks their jobs. Returns a row for each:
-- `expired` says that the job waits and is past its `expires_at`.
--
-- A job that may still wait gets another row: for its `expires_at`, but in an hour at the latest. If it has expired,
-- that row is due in 15 s, since the job may be running now, or the caller may fail to discard it.
--
-- locks   the rows of outbox.expiry, with SKIP LOCKED: another replica checks those. No job.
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
taken AS (
    DELETE FROM outbox.expiry e USING due d WHERE e.check_at = d.check_at AND e.job_id = d.job_id
),
renewed AS (
    INSERT INTO outbox.expiry (check_at, job_id)
    SELECT CASE WHEN f.expires_at <= now() THEN now() + interval '15 s'
                ELSE least(f.expires_at, now() + interval '1 h') END, f.job_id
      FROM found f
     WHERE f.expires_at IS NOT NULL
        ON CONFLICT DO NOTHING
)
SELECT f.job_id, f.destination, f.entity_key, (f.status <> 'running' AND f.expires_at <= now()) IS TRUE AS expired
  FROM found f
