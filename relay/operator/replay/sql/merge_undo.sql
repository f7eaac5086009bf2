-- Undoes one batch of an aborted backfill merge. Deletes up to `batch_size` copied jobs and up to `batch_size` rows of
-- outbox.backfill_job, and returns both counts.
--
-- No job needs to be unblocked: the destination has been paused since before the first copy, so no job is blocked
-- behind a copy.
--
-- locks   the backfill's row, which serializes concurrent runs; the copied jobs.
-- index   backfill_pkey; job_pkey; backfill_job_pkey.
-- order   id.
WITH aborted AS MATERIALIZED (
    SELECT b.destination, b.next_id, b.last_id
      FROM outbox.backfill b
     WHERE b.destination = %(destination)s AND b.phase = 'undo'
       FOR UPDATE
),
copies AS (
    DELETE FROM outbox.job j
     WHERE j.id = ANY (ARRAY(
           SELECT k.id
             FROM outbox.job k
            WHERE k.id BETWEEN (SELECT a.next_id FROM aborted a) AND (SELECT a.last_id FROM aborted a)
              AND (k.destination = %(destination)s::text) IS TRUE
            ORDER BY k.id
            LIMIT %(batch_size)s))
    RETURNING j.id
),
records AS (
    DELETE FROM outbox.backfill_job n
     WHERE n.job_id = ANY (ARRAY(
           SELECT k.job_id
             FROM outbox.backfill_job k
            WHERE (k.destination = (SELECT a.destination FROM aborted a)) IS TRUE
            ORDER BY k.job_id
            LIMIT %(batch_size)s))
    RETURNING n.job_id
)
SELECT (SELECT count(*) FROM copies), (SELECT count(*) FROM records)
