-- Makes dead jobs due again, with a new budget and the same idempotency key, and records the operations. With
-- `delivered` it does so for done jobs as well.
--
-- A dead job that blocks its lane (`holds_lane`) was not overtaken: the lane continues with it. A job with an entity
-- key and without `holds_lane` may have been overtaken. It is refused without `force`, and with `force` it is marked as
-- redriven, which the receiver sees. A job that was delivered once is always marked. `run_at` becomes now, since claims
-- may already have passed its old position in the due index.
--
-- locks   the rows, waited for; their status is checked again. A dead holder is its lane's mutex. A job without
--         `holds_lane` returns like a late commit: it is due and never blocked, so the next claim finds it, and
--         settle_lanes.sql need not follow.
-- index   job_pkey; replay_running and replay_job_pkey.
-- order   id, as given.
WITH found AS MATERIALIZED (
    SELECT j.id, j.status
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.id, k.status
             FROM outbox.job k
            WHERE k.id = i.id
              AND (k.status = 'dead' OR (k.status = 'done' AND %(delivered)s::boolean))
              AND (k.holds_lane OR k.entity_key IS NULL OR %(force)s::boolean)
              FOR UPDATE
           ) j
),
redriven AS (
    UPDATE outbox.job j
       SET status = 'pending',
           attempts = 0,
           run_at = now(),
           finished_at = NULL,
           -- The snapshot may have the job as running; see claim.sql.
           locked_by = NULL,
           locked_until = NULL,
           redrive = j.redrive OR j.status = 'done' OR (j.entity_key IS NOT NULL AND NOT j.holds_lane),
           holds_lane = true
     WHERE j.id = ANY (ARRAY(SELECT f.id FROM found f))
    RETURNING j.id, j.destination, j.entity_key, j.redrive
),
replayed AS (
    -- Otherwise stopping a replay that has sent the job before could undo this redrive; see replay_restore.sql.
    DELETE FROM outbox.replay_job r
     USING redriven d, outbox.replay p
     WHERE p.ended_at IS NULL AND p.destination = d.destination
       AND r.replay_id = p.id AND r.due AND r.entity_key = coalesce(d.entity_key, '') AND r.job_id = d.id
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'redrive', r.id, r.destination,
           jsonb_strip_nulls(jsonb_build_object('was', f.status, 'marked', r.redrive, 'why', %(why)s::text))
      FROM redriven r
      JOIN found f ON f.id = r.id
)
SELECT r.id, r.destination, r.entity_key, r.redrive AS marked FROM redriven r
