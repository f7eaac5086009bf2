-- Scans `batch_size` jobs of all destinations after the id `after`, and notes those of the merge's destination. Returns the
-- last id scanned; null if there was none, or the merge is past this step.
--
-- A job counts as sent if its receiver may have processed it. Jobs that were discarded before `routed_since` are left
-- from an aborted backfill, and their events are still missing.
--
-- locks   the backfill's row, so that an abort finds all notes.
-- index   backfill_pkey; job_pkey; backfill_job_pkey.
-- order   id.
WITH merging AS MATERIALIZED (
    SELECT b.destination
      FROM outbox.backfill b
     WHERE b.destination = %(destination)s AND b.phase IN ('check', 'copy')
       FOR UPDATE
),
scanned AS MATERIALIZED (
    SELECT j.id, j.destination, j.topic, j.entity_key, j.idempotency_key, j.created_at,
           j.attempts > 0 OR j.redrive OR j.status = 'done' AS sent,
           j.status = 'discarded' AND j.finished_at < %(routed_since)s::timestamptz AS left_over
      FROM outbox.job j
     WHERE j.id > %(after)s::bigint AND j.id <= %(up_to)s::bigint AND EXISTS (SELECT FROM merging)
     ORDER BY j.id
     LIMIT %(batch_size)s
),
noted AS (
    INSERT INTO outbox.backfill_job (job_id, destination, topic, entity_key, idempotency_key, created_at, sent)
    SELECT s.id, s.destination, s.topic, s.entity_key, s.idempotency_key, s.created_at, s.sent
      FROM scanned s
     WHERE s.destination = %(destination)s AND NOT s.left_over
        ON CONFLICT (job_id) DO NOTHING
)
SELECT max(s.id) FROM scanned s
