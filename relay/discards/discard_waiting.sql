-- Discards waiting jobs by a rule, and returns them. A job is left alone if it has been started, ended or revived since
-- it was read, or if the job that supersedes it has ended. So are the jobs of a destination that is being backfilled:
-- the backfill relies on finding them as they were inserted. The jobs of an endpoint end even if they are dead or
-- revived, since nobody else would end them once it is deleted or abandoned.
--
-- A job whose request was cut off by a replica's shutdown keeps its lane until it is due, since the receiver may still
-- be at work. Only such a job waits after a claim that was neither charged nor recorded as a failure.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction, for the reason in discard.sql. Its snapshot is
-- therefore newer than the lock of each lane, and no successor can end before the commit.
--
-- locks   the rows, after their lanes' holders. It waits for a claim that has a row locked, and then checks the status
--         again.
-- index   job_pkey; backfill_pkey; attempt_pkey. Without CASE a planner may choose an index of these statuses and read
--         all of it.
-- order   id, as given: jobs without an entity key have no holder that is locked already.
WITH found AS MATERIALIZED (
    SELECT j.id, d.reason, d.superseded_by
      FROM unnest(%(ids)s::bigint[], %(reasons)s::text[], %(superseded_by)s::bigint[]) AS d (id, reason, superseded_by)
     CROSS JOIN LATERAL (
           SELECT k.id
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
)
UPDATE outbox.job j
   SET status = 'discarded',
       holds_lane = false,
       finished_at = now(),
       discard_reason = f.reason,
       superseded_by = f.superseded_by,
       -- The snapshot may have the job as running; see claim.sql.
       locked_by = NULL,
       locked_until = NULL
  FROM found f
 WHERE j.id = f.id
RETURNING j.id, j.destination, j.topic, j.discard_reason, j.superseded_by,
          -- As in claim.sql: no valid trace context is longer.
          CASE WHEN octet_length(j.traceparent) <= 512 THEN j.traceparent END AS traceparent,
          CASE WHEN octet_length(j.tracestate) <= 8192 THEN j.tracestate END AS tracestate,
          j.entity_key, j.idempotency_key
