-- Sets the status `unrouted` on up to `batch_size` jobs whose INSERT fired no trigger, and returns their count. Such a
-- job is pending but has no destination, so it is never claimed. Each job also gets a row in outbox.routing_failure, so
-- that route_failed.sql routes it.
--
-- This statement fails if a job violates a constraint in job.sql. `relay check` reports such jobs.
--
-- locks   the jobs, SKIP LOCKED, because another replica may be running the same statement.
-- index   job_due, for rows without a destination; job_pkey.
-- order   none. The caller repeats the statement until no such jobs remain, and only then routes them in order.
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
queued_for_routing AS (
    INSERT INTO outbox.routing_failure (job_id, entity_key)
    SELECT s.id, s.entity_key FROM skipped s ON CONFLICT DO NOTHING
)
SELECT count(*) AS jobs FROM skipped
