-- Deletes up to `limit` finished jobs that are past their retention, and returns the cursor for the next batch. The
-- scan starts at `after` to skip the rows that earlier batches deleted, which stay in the index until vacuum removes
-- them. Any open transaction can delay that. Keeps the jobs that a replay or backfill needs; see outbox.needed_since.
-- Also deletes the rows of outbox.pruned_lane that are older than every job.
--
-- locks   The jobs, SKIP LOCKED, so that two replicas can delete concurrently. Claims and settles never touch a
--         finished job. A redrive may have to wait, but only for this one batch. The row of outbox.pruned_history is
--         locked last, and waits only for another replica's batch to commit.
-- index   job_finished, then job_pkey; job_lane; endpoint_pkey; pruned_lane_last.
-- order   oldest first.
WITH deleted AS (
    DELETE FROM outbox.job j
     WHERE j.id = ANY (ARRAY(
           SELECT k.id
             FROM outbox.job k
            WHERE k.status IN ('done', 'discarded') AND k.finished_at >= coalesce(%(after)s::timestamptz, '-infinity')
              AND k.finished_at < least(now() - %(age_s)s::float8 * interval '1 s', outbox.needed_since())
              AND NOT (\ir awaits_resend.sql)
            ORDER BY k.finished_at
            LIMIT %(limit)s
              FOR UPDATE SKIP LOCKED))
    RETURNING j.finished_at, j.destination, j.status
),
obsolete AS (
    DELETE FROM outbox.pruned_lane p
     WHERE p.last_id = ANY (ARRAY(
           SELECT l.last_id
             FROM outbox.pruned_lane l
            WHERE l.last_id < (SELECT j.id FROM outbox.job j ORDER BY j.id LIMIT 1)
              AND (SELECT e.last_id FROM outbox.pruned_lane e ORDER BY e.last_id DESC LIMIT 1) IS NOT NULL
            ORDER BY l.last_id
            LIMIT %(limit)s
              FOR UPDATE SKIP LOCKED))
),
\ir record_pruning.sql
SELECT count(*)::integer AS rows, max(d.finished_at) AS up_to
  FROM deleted d
