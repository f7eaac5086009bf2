-- Deletes finished jobs past their retention, at most `limit`, and returns where the next batch starts. It skips what
-- finished before `after`: the rows that earlier batches deleted stay in the index until vacuum removes them, which any
-- open transaction can delay. It keeps the jobs that a replay or a backfill needs; see outbox.needed_since.
--
-- locks   SKIP LOCKED, so that it never waits and two replicas can delete at once. Claims and settles do not touch a
--         finished row. A redrive of one waits for this transaction, which is one batch.
-- index   job_finished, then job_pkey.
-- order   oldest first.
WITH deleted AS (
    DELETE FROM outbox.job j
     WHERE j.id = ANY (ARRAY(
           SELECT k.id
             FROM outbox.job k
            WHERE k.status IN ('done', 'discarded') AND k.finished_at >= coalesce(%(after)s::timestamptz, '-infinity')
              AND k.finished_at < least(now() - %(age_s)s::float8 * interval '1 s', outbox.needed_since())
            ORDER BY k.finished_at
            LIMIT %(limit)s
              FOR UPDATE SKIP LOCKED))
    RETURNING j.finished_at
)
SELECT count(*)::integer AS rows, max(d.finished_at) AS up_to
  FROM deleted d
