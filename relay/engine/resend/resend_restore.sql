-- Returns the waiting jobs in `ids` to their last delivery, and returns the restored jobs. With a `replay_id`, restores
-- only that replay's jobs, and removes them from the replay, which would otherwise count them as refused.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction; discard.sql explains why.
--
-- locks   The jobs, after the holder of each lane. If a claim has locked a job, waits and rechecks the status. The
--         endpoint, SKIP LOCKED.
-- index   job_pkey; replay_job_pkey; delivery_pkey; redrive_pkey; attempt_pkey; endpoint_pkey.
-- order   By id, as passed in. This is the lock order for jobs without an entity key, which no lane lock covers.
WITH ended AS MATERIALIZED (
    SELECT j.*, %(replay_id)s::bigint AS replay_id, %(replay_id)s::bigint IS NOT NULL AS only_replayed,
           'stop resend' AS verb, %(why)s::text AS why
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.id, k.entity_key
             FROM outbox.job k
            WHERE k.id = i.id AND (k.status IN ('pending', 'blocked')) IS TRUE
              FOR UPDATE) j
),
\ir restore_delivery.sql,
untracked AS (
    DELETE FROM outbox.replay_job t
     USING restored r
     WHERE t.replay_id = ANY (ARRAY[r.replay_id]) AND t.due = r.due AND t.entity_key = r.entity_key AND t.job_id = r.id
)
SELECT r.id FROM restored r
