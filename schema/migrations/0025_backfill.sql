-- A new destination can get the past jobs of another one.
--
-- why:          a new subscriber begins with history, in order for each entity, while producers go on
-- locks:        none that anybody can wait for: everything here is new
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.backfill (
    destination   text        NOT NULL,
    source        text        NOT NULL,
    topic         text,
    since         timestamptz,
    started_at    timestamptz NOT NULL DEFAULT now(),
    -- The ids reserved for the copies, which are lower than those of all jobs that were routed to the destination.
    next_id       bigint      NOT NULL,
    last_id       bigint      NOT NULL,
    registered_at timestamptz,
    -- The source's jobs with higher ids were routed to the destination as well.
    cut_id        bigint,
    copied_up_to  bigint      NOT NULL DEFAULT 0,
    copied        bigint      NOT NULL DEFAULT 0,
    ended_at      timestamptz,
    CONSTRAINT backfill_pkey PRIMARY KEY (destination)
);

GRANT SELECT, INSERT, UPDATE ON outbox.backfill TO outbox_relay;
GRANT SELECT ON outbox.backfill TO outbox_reader;

COMMENT ON TABLE outbox.backfill IS 'One row for each destination that gets the past jobs of another one, with its progress.';

-- Reserves as many job ids as there may be jobs, and returns the first and the last. Producers that draw an id between
-- the two statements get one of the million before them.
CREATE FUNCTION outbox.reserve_ids(OUT first_id bigint, OUT last_id bigint)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- Some jobs may be inserted while the backfill waits for open transactions.
    jobs bigint := (SELECT coalesce(max(j.id) - min(j.id), 0) + 10000000 FROM outbox.job j);
BEGIN
    PERFORM pg_advisory_xact_lock(7236828794);
    first_id := nextval('outbox.job_id_seq') + 1000000;
    last_id := first_id + jobs;
    PERFORM setval('outbox.job_id_seq', last_id);
END
$$;

-- Copies the next jobs of a backfill in the order of their ids: scans `width` jobs of all destinations. Runs as its
-- owner: a relay may copy what a producer inserted, and not make up jobs of its own.
--
-- Some of the source's jobs have a twin, the job of the same event that was routed to the new destination. The copy
-- replaces it, so that all jobs up to `cut_id` are in the source's order. Twins are equal in topic, entity key,
-- idempotency key and the start of their transaction. If several jobs are, the next one by id is the twin: routing draws
-- the ids of an event in the order of its destinations' names.
--
-- A job that was discarded at the source is copied only if it has a twin, from which the copy then gets its content.
--
-- A step ends early after 32 MB of content, since it must end within the statement timeout.
CREATE FUNCTION outbox.copy_jobs(destination text, width integer) RETURNS TABLE (scanned bigint, copied bigint)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    b outbox.backfill;
BEGIN
    SELECT k.* INTO b
      FROM outbox.backfill k
     WHERE k.destination = copy_jobs.destination AND k.ended_at IS NULL AND k.cut_id IS NOT NULL
       FOR UPDATE;
    IF NOT FOUND THEN
        -- Another process has ended it.
        RETURN QUERY SELECT 0::bigint, 0::bigint;
        RETURN;
    END IF;
    RETURN QUERY
    WITH scanned AS MATERIALIZED (
        SELECT j.id, j.destination = b.source AS is_source, j.status = 'discarded' AS is_discarded, j.topic,
               j.entity_key, j.idempotency_key, j.created_at, coalesce(j.scheduled_at, j.created_at) AS due_at,
               CASE WHEN j.destination = b.source
                    THEN coalesce(pg_column_size(j.payload), pg_column_size(j.body), 0) ELSE 0 END AS bytes
          FROM outbox.job j
         WHERE j.id > b.copied_up_to AND j.id <= b.cut_id
         ORDER BY j.id
         LIMIT copy_jobs.width
    ),
    found AS MATERIALIZED (
        SELECT s.*
          FROM (SELECT c.*, sum(c.bytes) OVER (ORDER BY c.id) - c.bytes AS bytes_before FROM scanned c) s
         WHERE s.bytes_before < 32000000
    ),
    subscribed AS MATERIALIZED (
        SELECT t.topic
          FROM (SELECT DISTINCT f.topic FROM found f WHERE f.is_source) t
         WHERE b.destination = ANY (outbox.subscribers(t.topic))
    ),
    -- The new destination is paused, so its jobs are as they were inserted.
    twin AS MATERIALIZED (
        SELECT n.id, n.topic, n.entity_key, n.idempotency_key, n.created_at
          FROM (SELECT min(f.due_at) AS first_at, max(f.due_at) AS last_at
                  FROM found f
                 WHERE f.is_source AND f.id > b.last_id) range
         CROSS JOIN unnest('{0,1,2,3}'::smallint[]) AS level (priority)
         CROSS JOIN LATERAL (
               SELECT k.*
                 FROM outbox.job k
                WHERE k.status = 'pending' AND k.destination = b.destination AND k.priority = level.priority
                  AND (k.attempts > 0) = false AND k.run_at BETWEEN range.first_at AND range.last_at
                  AND k.id > b.last_id
               ) n
    ),
    matched AS MATERIALIZED (
        SELECT DISTINCT ON (f.id) f.id, t.id AS twin_id
          FROM found f
          JOIN twin t ON t.idempotency_key = f.idempotency_key AND t.topic = f.topic AND t.created_at = f.created_at
                     AND t.entity_key IS NOT DISTINCT FROM f.entity_key
                     AND (t.id < f.id) = (b.destination < b.source)
         WHERE f.is_source
         ORDER BY f.id, abs(t.id - f.id)
    ),
    wanted AS MATERIALIZED (
        SELECT CASE WHEN f.is_discarded THEN m.twin_id ELSE f.id END AS id,
               b.next_id - 1 + row_number() OVER (ORDER BY f.id) AS new_id
          FROM found f
          LEFT JOIN matched m ON m.id = f.id
         WHERE f.is_source
           AND (m.id IS NOT NULL
                OR (NOT f.is_discarded
                    AND f.topic IN (SELECT s.topic FROM subscribed s)
                    AND (b.since IS NULL OR f.created_at >= b.since)
                    AND (b.topic IS NULL OR f.topic = b.topic
                         OR (right(b.topic, 1) = '*' AND starts_with(f.topic, left(b.topic, -1))))))
    ),
    replaced AS (
        DELETE FROM outbox.job j WHERE j.id IN (SELECT m.twin_id FROM matched m)
    ),
    added AS (
        -- created_at follows the order of ids, as everywhere.
        INSERT INTO outbox.job (id, destination, topic, entity_key, idempotency_key, created_at, run_at, scheduled_at,
                                priority, max_attempts, content_type, traceparent, tracestate, headers, payload, body)
        OVERRIDING SYSTEM VALUE
        SELECT w.new_id, b.destination, j.topic, j.entity_key, j.idempotency_key, b.started_at,
               greatest(b.started_at, j.scheduled_at), CASE WHEN j.scheduled_at > now() THEN j.scheduled_at END,
               j.priority, j.max_attempts, j.content_type, j.traceparent, j.tracestate, j.headers, j.payload, j.body
          FROM wanted w
          JOIN outbox.job j ON j.id = w.id
    ),
    progress AS (
        UPDATE outbox.backfill k
           SET copied_up_to = coalesce((SELECT max(f.id) FROM found f), k.copied_up_to),
               next_id = k.next_id + (SELECT count(*) FROM wanted),
               copied = k.copied + (SELECT count(*) FROM wanted)
         WHERE k.destination = b.destination
    )
    SELECT (SELECT count(*) FROM found), (SELECT count(*) FROM wanted);
    IF (SELECT k.next_id > k.last_id + 1 FROM outbox.backfill k WHERE k.destination = b.destination) THEN
        RAISE EXCEPTION 'more jobs were inserted during the backfill of % than it has ids for', b.destination;
    END IF;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.reserve_ids, outbox.copy_jobs FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.reserve_ids, outbox.copy_jobs TO outbox_relay;

COMMENT ON FUNCTION outbox.reserve_ids IS 'Reserves ids for the copies of a backfill.';
COMMENT ON FUNCTION outbox.copy_jobs IS 'Copies the next jobs of a backfill.';
