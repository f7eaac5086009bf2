-- Sets the status `unrouted` on at most `batch_size` jobs whose INSERT fired no trigger, and returns their number. Such a
-- job is pending without a destination, so no claim finds it. It gets a row in outbox.routing_failure, and
-- route_failed.sql then routes it.
--
-- A job that breaks a rule of job.sql fails this statement; `relay check` names it.
--
-- locks   the jobs, SKIP LOCKED: another replica is doing the same.
-- index   job_due, at its end; job_pkey.
-- order   none. The caller repeats the statement until no such job is left, and only then routes them, by id.
WITH skipped AS (
    UPDATE outbox.job j
       SET status = 'unrouted'
     WHERE j.id = ANY (ARRAY(SELECT k.id
                               FROM outbox.job k
                              WHERE k.status = 'pending' AND k.destination IS NULL
                              LIMIT %(batch_size)s
                                FOR UPDATE SKIP LOCKED))
    RETURNING j.id, j.entity_key
),
noted AS (
    INSERT INTO outbox.routing_failure (job_id, entity_key) SELECT s.id, s.entity_key FROM skipped s ON CONFLICT DO NOTHING
)
SELECT count(*) AS jobs FROM skipped
