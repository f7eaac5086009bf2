-- Ends the resend of the locked jobs in `ended` (id, entity_key, replay_id, only_replayed, verb, why): moves each job's
-- last delivery from outbox.delivery back into its row. A job without a saved delivery is left unchanged, so that a
-- resent dead letter never counts as delivered. `restored` lists the changed jobs. This file is a fragment.
--
-- A job that the replay `replay_id` has requeued also gets back the columns that only a replay overwrites. If
-- `only_replayed` is true, any other job is left unchanged.
restored AS (
    UPDATE outbox.job j
       SET status = 'done',
           holds_lane = false,
           attempts = d.attempt,
           run_at = d.delivered_at - coalesce(d.duration_s, 0) * interval '1 s',
           finished_at = d.delivered_at,
           locked_by = d.status::text,
           -- Clear the lease, because this statement's snapshot may still show the job as running; see claim.sql.
           locked_until = NULL,
           priority = coalesce(t.priority, j.priority),
           scheduled_at = CASE WHEN t.replay_id IS NULL THEN j.scheduled_at ELSE t.scheduled_at END,
           redrive = coalesce(t.redrive, j.redrive),
           -- A dead letter that was redriven in order has no `redrive` flag, but was revived before the replay.
           revived = CASE WHEN t.redrive IS NOT FALSE THEN j.revived
                          ELSE (SELECT true FROM outbox.redrive v WHERE v.job_id = k.id) END
      FROM ended k
     CROSS JOIN LATERAL \ir last_delivery.sql d
      LEFT JOIN LATERAL (
           SELECT r.*
             FROM outbox.replay_job r
            WHERE r.replay_id = k.replay_id AND r.due AND r.entity_key = coalesce(k.entity_key, '') AND r.job_id = k.id
            LIMIT 1) t ON true
     WHERE j.id = ANY (ARRAY(SELECT e.id FROM ended e)) AND j.id = k.id
       AND (t.replay_id IS NOT NULL OR NOT k.only_replayed)
    RETURNING j.id, j.destination, j.finished_at, k.verb, k.why, t.replay_id, t.due, t.entity_key
),
deleted_deliveries AS (
    DELETE FROM outbox.delivery d
     WHERE d.job_id = ANY (ARRAY(SELECT r.id FROM restored r))
       AND ((d.job_id, d.delivered_at) IN (SELECT r.id, r.finished_at FROM restored r)) IS TRUE
),
-- An endpoint that has only rejected jobs would otherwise count as failing until its next delivery.
cleared AS (
    UPDATE outbox.endpoint e
       SET failing_since = NULL, failing_why = NULL, failed_at = NULL, retry_at = NULL, failed_for_s = 0, failing = false
     WHERE e.name = ANY (ARRAY(SELECT k.name
                                 FROM outbox.endpoint k
                                WHERE k.name = ANY (ARRAY(SELECT r.destination FROM restored r))
                                  AND k.failures = 0 AND NOT k.probing AND starts_with(k.failing_why, '409')
                                  FOR UPDATE SKIP LOCKED))
),
-- A replay can have millions of jobs, so a replayed job gets an entry only if its timeline needs one, to show that its
-- failures came after its delivery.
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, r.verb, r.id, r.destination, jsonb_strip_nulls(jsonb_build_object('why', r.why))
      FROM restored r
     WHERE r.replay_id IS NULL
        OR (SELECT a.failed_at FROM outbox.attempt a WHERE a.job_id = r.id ORDER BY a.claim DESC LIMIT 1) > r.finished_at
        -- The id sequence may lag behind the table (see sequences.sql). Skip the audit entry rather than fail.
        ON CONFLICT (id) DO NOTHING
)
