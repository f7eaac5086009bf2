-- Discards the given waiting jobs, and returns them. Skips a job that has started, finished or been revived (redriven
-- or replayed) since it was read, or whose superseding job has finished. Also skips destinations that are being
-- backfilled, because the backfill needs their jobs unchanged. An endpoint's jobs are discarded even if they are dead
-- or revived, because nothing else would clean them up once the endpoint is deleted or abandoned.
--
-- A job whose request was aborted by a replica's shutdown keeps blocking its lane until it is due, because the receiver
-- may still be processing the request. Such a job is recognized by its last claim, which neither counted as an attempt
-- nor recorded a failure.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction; discard.sql explains why. Its snapshot is
-- therefore taken after the lanes are locked, and no superseding job can finish before the commit.
--
-- locks   the jobs, after the first job (holder) of each lane. If a claim has locked a job, waits and rechecks the
--         status.
-- index   job_pkey; backfill_pkey; attempt_pkey; pruned_lane_pkey. Without the CASE, the planner may scan an entire
--         partial index on status.
-- order   id, as passed in. This is the lock order for jobs without an entity key, which no lane lock covers.
WITH found AS MATERIALIZED (
    SELECT j.*, d.reason, d.superseded_by
      FROM unnest(%(ids)s::bigint[], %(reasons)s::text[], %(superseded_by)s::bigint[]) AS d (id, reason, superseded_by)
     CROSS JOIN LATERAL (
           SELECT k.id, k.destination, k.entity_key, k.holds_lane
             FROM outbox.job k
            WHERE k.id = d.id
              AND CASE WHEN starts_with(k.destination, 'ep.') THEN k.status IN ('pending', 'blocked', 'dead')
                       ELSE k.status IN ('pending', 'blocked') AND k.revived IS NOT TRUE END
              AND k.destination <> ALL (ARRAY(SELECT b.destination FROM outbox.backfill b WHERE b.ended_at IS NULL))
              AND CASE WHEN d.reason IN ('expired', 'superseded') AND k.entity_key IS NOT NULL
                            AND k.run_at > now() AND k.claims > k.attempts
                       THEN (SELECT true FROM outbox.attempt a WHERE a.job_id = k.id AND a.claim = k.claims)
                       ELSE true END
              FOR UPDATE
           ) j
     WHERE d.superseded_by IS NULL
        OR (SELECT n.holds_lane AND n.status <> 'dead' FROM outbox.job n WHERE n.id = d.superseded_by)
),
-- Newer jobs may have passed a dead letter, whose retention starts only now.
outlasting AS (
    SELECT * FROM found f WHERE NOT f.holds_lane AND f.reason <> 'endpoint deleted'
),
\ir watch_lanes.sql
UPDATE outbox.job j
   SET status = 'discarded',
       holds_lane = false,
       finished_at = now(),
       discard_reason = f.reason,
       superseded_by = f.superseded_by,
       -- Clear the lease, because this statement's snapshot may still show the job as running; see claim.sql.
       locked_by = NULL,
       locked_until = NULL
  FROM found f
 WHERE j.id = ANY (ARRAY[f.id])
RETURNING j.id, j.destination, j.topic, j.discard_reason, j.superseded_by,
          -- Drop oversized values, which cannot be a valid trace context; as in claim.sql.
          CASE WHEN octet_length(j.traceparent) <= 512 THEN j.traceparent END AS traceparent,
          CASE WHEN octet_length(j.tracestate) <= 8192 THEN j.tracestate END AS tracestate,
          j.entity_key, j.idempotency_key
