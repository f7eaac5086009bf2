-- Makes a backfill skip the jobs that a producer addressed to the source or that routing placed behind a newer job, and
-- record how each copy was addressed.
--
-- why:          a job that was meant for one receiver was copied to another
-- locks:        none that block other sessions
-- old replicas: may run
-- transaction:  one

CREATE OR REPLACE FUNCTION outbox.copy_jobs(destination text, width integer) RETURNS TABLE (scanned bigint, copied bigint)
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
        SELECT j.id, j.destination = b.source AND j.routed IS NOT FALSE AS is_source,
               (j.status = 'discarded' OR j.superseded_by = 0) IS TRUE AS is_skipped, j.status, j.topic,
               j.entity_key, j.idempotency_key, j.created_at, greatest(j.scheduled_at, j.created_at) AS due_at,
               j.discard_reason,
               CASE WHEN j.destination = b.source
                    THEN coalesce(outbox.content_bytes(j.payload, j.body, j.uncompressed_bytes), 0)
                    ELSE 0 END AS bytes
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
                  AND (k.attempts > 0) = (SELECT false) AND k.run_at BETWEEN range.first_at AND range.last_at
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
    selected AS MATERIALIZED (
        SELECT f.id AS source_id, CASE WHEN f.is_skipped THEN m.twin_id ELSE f.id END AS id
          FROM found f
          LEFT JOIN matched m ON m.id = f.id
         WHERE f.is_source
           AND (m.id IS NOT NULL
                OR ((f.status <> 'discarded' OR f.discard_reason IS NOT NULL)
                    AND f.topic IN (SELECT s.topic FROM subscribed s)
                    AND (b.since IS NULL OR f.created_at >= b.since)
                    AND (b.topic IS NULL OR f.topic = b.topic
                         OR (right(b.topic, 1) = '*' AND starts_with(f.topic, left(b.topic, -1))))))
    ),
    wanted AS MATERIALIZED (
        SELECT s.id, b.next_id - 1 + row_number() OVER (ORDER BY s.source_id) AS new_id
          FROM selected s
         WHERE s.id IS NOT NULL
    ),
    replaced AS (
        DELETE FROM outbox.job j WHERE j.id IN (SELECT m.twin_id FROM matched m)
    ),
    added AS (
        -- created_at follows the order of ids, as everywhere.
        INSERT INTO outbox.job (id, destination, topic, entity_key, idempotency_key, created_at, run_at, scheduled_at,
                                priority, max_attempts, content_type, traceparent, tracestate, headers, payload, body,
                                expires_at, tenant, routed)
        OVERRIDING SYSTEM VALUE
        SELECT w.new_id, b.destination, j.topic, j.entity_key, j.idempotency_key, b.started_at,
               greatest(b.started_at, j.scheduled_at), CASE WHEN j.scheduled_at > now() THEN j.scheduled_at END,
               j.priority, j.max_attempts, j.content_type, j.traceparent, j.tracestate, j.headers, j.payload, j.body,
               j.expires_at, j.tenant, true
          FROM wanted w
          JOIN outbox.job j ON j.id = w.id
    ),
    progress AS (
        UPDATE outbox.backfill k
           SET copied_up_to = coalesce((SELECT max(f.id) FROM found f), k.copied_up_to),
               next_id = k.next_id + (SELECT count(*) FROM wanted),
               copied = k.copied + (SELECT count(*) FROM wanted),
               lacking = k.lacking + (SELECT count(*) FROM selected s WHERE s.id IS NULL)
         WHERE k.destination = b.destination
    )
    SELECT (SELECT count(*) FROM found), (SELECT count(*) FROM wanted);
    IF (SELECT k.next_id > k.last_id + 1 FROM outbox.backfill k WHERE k.destination = b.destination) THEN
        RAISE EXCEPTION 'more jobs were inserted during the backfill of % than it has ids for', b.destination;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION outbox.copy_missing_jobs(destination text, scanned_ids bigint[], ids bigint[], late_ids bigint[])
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
                                payload, body, expires_at, tenant, routed)
        OVERRIDING SYSTEM VALUE
        SELECT a.new_id, b.destination, j.id = ANY (late_ids), j.topic, j.entity_key, j.idempotency_key,
               b.started_at, greatest(b.started_at, j.scheduled_at),
               CASE WHEN j.scheduled_at > now() THEN j.scheduled_at END,
               j.priority, j.max_attempts, j.content_type, j.traceparent, j.tracestate, j.headers, j.payload, j.body,
               j.expires_at, j.tenant, true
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
