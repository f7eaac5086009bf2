-- Makes the delivered jobs in `wanted` (id, due_at, resend, replay_id) pending again, with a reset attempt count and the
-- redrive flag. `revived` exempts them from the discard rules. `requeued` lists the changed jobs. This file is a
-- fragment.
--
-- Each job's delivery is saved in outbox.delivery, with the state of the resend.
-- A job with a `replay_id` gets the lowest priority and is tracked in outbox.replay_job. Any other job gets an audit log
-- entry, and leaves a running replay, because stopping that replay must not undo this resend.
--
-- The lanes need no lock: the jobs are pending rather than blocked, so the next claim finds them.
found AS MATERIALIZED (
    SELECT j.*, w.due_at, w.replay_id, coalesce(j.entity_key, '') AS entity,
           -- A dead job was part of an earlier resend, which has already sent the jobs before it.
           CASE WHEN j.entity_key IS NULL THEN NULL
                WHEN j.status = 'dead' AND w.resend = 'queued' THEN 'begun' ELSE w.resend END AS resend,
           (SELECT p.id FROM outbox.replay p WHERE p.ended_at IS NULL AND p.destination = j.destination) AS running_id
      FROM (SELECT u.* FROM wanted u ORDER BY u.id) w
     CROSS JOIN LATERAL (
           SELECT k.id, k.destination, k.entity_key, k.status, k.redrive, k.attempts, k.priority, k.run_at,
                  k.scheduled_at, k.locked_by,
                  CASE k.status WHEN 'done' THEN k.finished_at
                                ELSE (SELECT d.delivered_at FROM \ir last_delivery.sql d) END AS delivered_at
             FROM outbox.job k
            WHERE k.id = w.id AND (k.status IN ('done', 'dead')) IS TRUE
              FOR UPDATE) j
     WHERE j.delivered_at IS NOT NULL
),
requeued AS (
    UPDATE outbox.job j
       SET status = 'pending',
           holds_lane = true,
           redrive = true,
           revived = true,
           attempts = 0,
           priority = CASE WHEN f.replay_id IS NULL THEN j.priority ELSE 3 END,
           run_at = f.due_at,
           -- A replay resets the start of the job's age, which would otherwise count from the original INSERT.
           scheduled_at = CASE WHEN f.replay_id IS NULL THEN j.scheduled_at ELSE f.due_at END,
           finished_at = NULL,
           -- Clear the lease, because this statement's snapshot may still show the job as running; see claim.sql.
           locked_by = NULL,
           locked_until = NULL
      FROM found f
     WHERE j.id = ANY (ARRAY[f.id])
    RETURNING j.id, j.destination
),
saved_deliveries AS (
    INSERT INTO outbox.delivery (job_id, delivered_at, attempt, status, duration_s, resend)
    SELECT f.id, f.delivered_at, f.attempts, f.locked_by::integer,
           CASE WHEN f.locked_by IS NOT NULL THEN extract(epoch FROM f.delivered_at - f.run_at) END, f.resend
      FROM found f
        ON CONFLICT (job_id, delivered_at) DO UPDATE SET resend = excluded.resend
),
untracked AS (
    DELETE FROM outbox.replay_job r
     USING found f
     WHERE r.replay_id = ANY (ARRAY[f.running_id]) AND r.due = (f.replay_id IS NULL) AND r.entity_key = f.entity
       AND r.job_id = f.id
    RETURNING r.job_id
),
tracked AS (
    INSERT INTO outbox.replay_job (replay_id, due, entity_key, job_id, redrive, attempts, priority, run_at, scheduled_at,
                                   finished_at, answer)
    SELECT f.replay_id, true, f.entity, f.id, f.redrive, f.attempts, f.priority, f.run_at, f.scheduled_at,
           f.delivered_at, f.locked_by
      FROM found f
     WHERE f.replay_id IS NOT NULL
        ON CONFLICT (replay_id, due, entity_key, job_id) DO UPDATE
           SET finished_at = excluded.finished_at, redrive = excluded.redrive
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'redrive', f.id, f.destination,
           jsonb_strip_nulls(jsonb_build_object('was', f.status, 'marked', true, 'why', %(why)s::text))
      FROM found f
     WHERE f.replay_id IS NULL
        -- The id sequence may lag behind the table (see sequences.sql). A duplicate id must not fail a settle.
        ON CONFLICT (id) DO NOTHING
)
