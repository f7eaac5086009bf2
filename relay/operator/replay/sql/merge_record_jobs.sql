-- Records the destination's existing jobs in outbox.backfill_job for a backfill merge. Scans `batch_size` jobs of all
-- destinations after the id `after`. Returns the last id scanned, or null if no jobs remain or the merge is no longer
-- in its `check` or `copy` phase.
--
-- A job counts as `sent` if its receiver may have processed it. Jobs discarded before `routed_since` are not recorded:
-- they are left over from an aborted backfill, so their events still have to be copied.
--
-- locks   the backfill's row, so that a concurrent abort cannot miss the rows inserted here.
-- index   backfill_pkey; job_pkey; backfill_job_pkey.
-- order   id.
WITH merging AS MATERIALIZED (
    SELECT b.destination
      FROM outbox.backfill b
     WHERE b.destination = %(destination)s AND b.phase IN ('check', 'copy')
       FOR UPDATE
),
scanned AS MATERIALIZED (
    SELECT j.id, outbox.position_of(j) AS position, j.destination, j.topic, j.entity_key, j.idempotency_key, j.created_at,
           j.attempts > 0 OR j.redrive OR j.status = 'done' AS sent,
           j.status = 'discarded' AND j.finished_at < %(routed_since)s::timestamptz AS left_over
      FROM outbox.job j
     WHERE j.id > %(after)s::bigint AND j.id <= %(up_to)s::bigint AND EXISTS (SELECT FROM merging)
     ORDER BY j.id
     LIMIT %(batch_size)s
),
inserted AS (
    INSERT INTO outbox.backfill_job (job_id, destination, topic, entity_key, idempotency_key, created_at, sent)
    SELECT s.position, s.destination, s.topic, s.entity_key, s.idempotency_key, s.created_at, s.sent
      FROM scanned s
     WHERE s.destination = %(destination)s AND NOT s.left_over
        ON CONFLICT (job_id) DO NOTHING
)
SELECT max(s.id) FROM scanned s
