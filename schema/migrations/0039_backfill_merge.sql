-- A destination that is registered already can be backfilled, and an operator's pause outlasts a backfill.
--
-- why:          a deploy registers a new destination before anybody can backfill it
-- locks:        ACCESS EXCLUSIVE on outbox.backfill, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.backfill
    ADD COLUMN pause_why text,
    ADD COLUMN pause_until timestamptz,
    ADD COLUMN phase text,
    ADD COLUMN numbered bigint NOT NULL DEFAULT 0,
    ADD COLUMN late bigint NOT NULL DEFAULT 0,
    -- An older `relay backfill` knows no merge. It would copy jobs twice, or remove the destination, and fails here.
    ADD CONSTRAINT backfill_merge_has_its_own_steps CHECK (
        phase IS NULL
        OR (phase IN ('check', 'copy', 'move', 'undo') AND cut_id IS NULL
            AND (aborted_at IS NOT NULL) = (phase = 'undo'))) NOT VALID;

COMMENT ON COLUMN outbox.backfill.pause_why IS 'The reason of a pause that the destination has after the backfill.';
COMMENT ON COLUMN outbox.backfill.phase IS 'The step of a merge; null if the backfill registers a new destination.';
COMMENT ON COLUMN outbox.backfill.numbered IS 'How many of the reserved ids a merge has assigned: one to each job that it has scanned, in order.';
COMMENT ON COLUMN outbox.backfill.late IS 'Copies that follow a later job of their entity, which was sent before the merge.';

-- outbox.job has no index for these look-ups, since every delivery would pay for it.
CREATE TABLE outbox.backfill_job (
    job_id          bigint      NOT NULL,
    destination     text        NOT NULL,
    topic           text        NOT NULL,
    entity_key      text,
    idempotency_key text        NOT NULL,
    created_at      timestamptz NOT NULL,
    sent            boolean     NOT NULL,
    -- The id that the job gets if it has to be moved.
    new_id          bigint,
    CONSTRAINT backfill_job_pkey PRIMARY KEY (job_id)
);

-- Read to find whether the destination has an event, and whether it was sent a later job of an entity.
CREATE INDEX backfill_job_key ON outbox.backfill_job (idempotency_key);
CREATE INDEX backfill_job_sent ON outbox.backfill_job (destination, entity_key, job_id) WHERE sent;

GRANT DELETE ON outbox.backfill TO outbox_relay;
GRANT SELECT, INSERT, DELETE ON outbox.backfill_job TO outbox_relay;
GRANT SELECT ON outbox.backfill_job TO outbox_reader;

COMMENT ON TABLE outbox.backfill_job IS 'The jobs that a destination has of its own, while a backfill merges others with them.';

-- Assigns the next reserved ids to the jobs `scanned_ids`, in their order. The source's jobs `ids` among them are copied
-- under these ids, and those in `late_ids` are marked as a redrive. The destination's own jobs have theirs noted. Runs
-- as its owner: a relay may copy what a producer inserted, and not make up jobs of its own.
CREATE FUNCTION outbox.copy_missing_jobs(destination text, scanned_ids bigint[], ids bigint[], late_ids bigint[])
    RETURNS void
    LANGUAGE sql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
    WITH assigned AS MATERIALIZED (
        SELECT s.id, b.next_id + b.numbered + s.place - 1 AS new_id
          FROM outbox.backfill b
         CROSS JOIN unnest(scanned_ids) WITH ORDINALITY AS s (id, place)
         WHERE b.destination = copy_missing_jobs.destination AND b.phase = 'copy'
    ),
    noted AS (
        UPDATE outbox.backfill_job n
           SET new_id = a.new_id
          FROM assigned a
         WHERE n.job_id = a.id AND (n.destination = copy_missing_jobs.destination) IS TRUE
    ),
    added AS (
        -- created_at follows the order of ids, as everywhere.
        INSERT INTO outbox.job (id, destination, redrive, topic, entity_key, idempotency_key, created_at, run_at,
                                scheduled_at, priority, max_attempts, content_type, traceparent, tracestate, headers,
                                payload, body)
        OVERRIDING SYSTEM VALUE
        SELECT a.new_id, b.destination, j.id = ANY (late_ids), j.topic, j.entity_key, j.idempotency_key,
               b.started_at, greatest(b.started_at, j.scheduled_at),
               CASE WHEN j.scheduled_at > now() THEN j.scheduled_at END,
               j.priority, j.max_attempts, j.content_type, j.traceparent, j.tracestate, j.headers, j.payload, j.body
          FROM outbox.backfill b
          JOIN assigned a ON a.id = ANY (ids)
          JOIN outbox.job j ON j.id = a.id AND (j.destination = b.source AND j.status <> 'discarded') IS TRUE
         WHERE b.destination = copy_missing_jobs.destination
        RETURNING redrive
    )
    UPDATE outbox.backfill b
       SET numbered = b.numbered + (SELECT count(*) FROM assigned),
           copied = b.copied + (SELECT count(*) FROM added),
           late = b.late + (SELECT count(*) FROM added a WHERE a.redrive)
     WHERE b.destination = copy_missing_jobs.destination
$$;

-- Gives the destination's own jobs `ids` their place among the copies of a merge. A job keeps its state, its content and
-- its failed attempts. If it was ever claimed, logs and receivers know its old id, so the audit log records the move.
-- Runs as its owner, since a relay may not choose an id.
--
-- The destination is paused and none of its jobs runs, so no replica has these ids.
CREATE FUNCTION outbox.move_jobs(destination text, ids bigint[], actor text) RETURNS void
    LANGUAGE sql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
    WITH removed AS (
        DELETE FROM outbox.job j
         USING outbox.backfill b
         WHERE b.destination = move_jobs.destination AND b.phase = 'move' AND b.ended_at IS NULL
           AND j.id = ANY (ids) AND (j.destination = b.destination) IS TRUE
        RETURNING j AS job, j.id AS old_id, j.claims, j.created_at, b.started_at,
                  (SELECT n.new_id FROM outbox.backfill_job n WHERE n.job_id = j.id) AS new_id
    ),
    added AS (
        INSERT INTO outbox.job
        OVERRIDING SYSTEM VALUE
        SELECT m.*
          FROM removed r
         CROSS JOIN jsonb_populate_record(r.job, jsonb_build_object('id', r.new_id, 'created_at', r.started_at)) AS m
    ),
    followed AS (
        UPDATE outbox.attempt a
           SET job_id = r.new_id
          FROM removed r
         WHERE a.job_id = ANY (ids) AND a.job_id = r.old_id
    )
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT move_jobs.actor, 'move', r.new_id, move_jobs.destination,
           jsonb_build_object('old_id', r.old_id, 'inserted', r.created_at)
      FROM removed r
     WHERE r.claims > 0
$$;

REVOKE EXECUTE ON FUNCTION outbox.copy_missing_jobs, outbox.move_jobs FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.copy_missing_jobs, outbox.move_jobs TO outbox_relay;

COMMENT ON FUNCTION outbox.copy_missing_jobs IS 'Copies jobs to a registered destination that is being backfilled.';
COMMENT ON FUNCTION outbox.move_jobs IS 'Gives jobs of a destination new ids, in order with the copies of its backfill.';
