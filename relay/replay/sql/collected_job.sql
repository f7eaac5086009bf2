-- The job of the outbox.replay_job row `r`, unless it has been deleted; see replay_due.sql. This file is a fragment.
(SELECT outbox.position_of(k) AS position, k.status = 'done' AND k.finished_at = r.finished_at AS is_unchanged
   FROM outbox.job k
  WHERE k.id = r.job_id
  LIMIT 1)
