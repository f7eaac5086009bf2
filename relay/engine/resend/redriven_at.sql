-- When the revived job `k` was last redriven or resent, or null. See outbox.redrive for the row with `job_id` 0. This
-- file is a fragment.
coalesce((SELECT v.redriven_at FROM outbox.redrive v WHERE v.job_id = k.id),
         (SELECT v.redriven_at FROM outbox.redrive v WHERE v.job_id = 0))
