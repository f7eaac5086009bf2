-- Finds the newer jobs of a lane, and keeps routed jobs in order with the copies of older jobs.
--
-- why:          `relay route` and resends of dead letters could deliver an old job after a newer one
-- locks:        none that block producers or replicas
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.routed_copy (
    destination text   NOT NULL,
    entity_hash bigint NOT NULL, -- not the entity key, which an erasure would have to remove
    job_id      bigint NOT NULL,
    original_id bigint NOT NULL,
    CONSTRAINT routed_copy_pkey PRIMARY KEY (destination, entity_hash)
);

CREATE INDEX routed_copy_job ON outbox.routed_copy (job_id);

COMMENT ON TABLE outbox.routed_copy IS 'The latest copy of an unrouted job in each lane, and the id of its original.';

CREATE FUNCTION outbox.last_older_copy(destination text, entity_key text, id bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
AS $$
BEGIN
    RETURN (SELECT CASE WHEN c.original_id < last_older_copy.id THEN c.job_id END
              FROM outbox.routed_copy c
             WHERE c.destination = last_older_copy.destination AND c.entity_hash = hashtextextended(entity_key, 0));
END
$$;

CREATE FUNCTION outbox.newest_jobs(
    destination text, entity_key text, after_id bigint, OUT sent_id bigint, OUT waiting_id bigint
)
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    -- If the statistics show no finished jobs, scanning and sorting all of job_finished would look cheapest.
    SET enable_sort = off
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    -- Row comparisons and BETWEEN keep the planner from scanning job_pkey.
    SELECT max(c.id) INTO sent_id
      FROM ((SELECT j.id
               FROM outbox.job j
              WHERE j.status IN ('done', 'discarded') AND j.entity_key BETWEEN entity_key AND entity_key
                AND j.id > after_id AND j.destination = destination
                AND (j.status = 'done' OR (j.redrive AND (SELECT true FROM outbox.delivery d WHERE d.job_id = j.id LIMIT 1)))
              ORDER BY j.entity_key DESC, j.id DESC
              LIMIT 1)
             UNION ALL
            SELECT j.id
              FROM outbox.job j
             WHERE j.status = 'running' AND j.destination = destination AND j.entity_key = entity_key
               AND (j.id > after_id) IS TRUE
             UNION ALL
            SELECT p.deleted_id
              FROM outbox.pruned_lane p
             WHERE p.entity_hash = hashtextextended(entity_key, 0) AND p.destination = destination
               AND p.deleted_id > after_id
             UNION ALL
            -- A job that is being resent, or that died during its resend, was delivered before.
            SELECT r.id
              FROM ((SELECT j.id, j.redrive
                       FROM outbox.job j
                      WHERE j.holds_lane AND j.destination = destination AND j.entity_key BETWEEN entity_key AND entity_key
                        AND j.id > after_id
                      ORDER BY j.destination, j.entity_key, j.id
                      LIMIT 100)
                     UNION ALL
                    (SELECT j.id, j.redrive
                       FROM outbox.job j
                      WHERE j.status = 'dead' AND j.entity_key <> '' AND j.entity_key BETWEEN entity_key AND entity_key
                        AND j.destination BETWEEN destination AND destination AND j.id > after_id
                      ORDER BY j.entity_key DESC, j.destination DESC, j.id DESC
                      LIMIT 100)) r
             WHERE r.redrive AND (SELECT true FROM outbox.delivery d WHERE d.job_id = r.id LIMIT 1)) c;

    SELECT j.id INTO waiting_id
      FROM outbox.job j
     WHERE j.holds_lane AND j.destination = destination AND j.entity_key BETWEEN entity_key AND entity_key
       AND j.id > after_id
     ORDER BY j.destination DESC, j.entity_key DESC, j.id DESC
     LIMIT 1;
END
$$;

CREATE OR REPLACE FUNCTION outbox.route_unrouted(ids bigint[]) RETURNS TABLE (id bigint, destinations text[])
    LANGUAGE sql
    VOLATILE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
    -- A copy's record is obsolete once every unrouted job has a higher id than the copy.
    DELETE FROM outbox.routed_copy c
     WHERE c.job_id = ANY (ARRAY(
           SELECT k.job_id
             FROM outbox.routed_copy k
            WHERE k.job_id < (SELECT j.id FROM outbox.job j WHERE j.status = 'unrouted' ORDER BY j.id LIMIT 1)
            ORDER BY k.job_id
            LIMIT 1000
              FOR UPDATE SKIP LOCKED));

    WITH wanted AS MATERIALIZED (
        SELECT w.id, outbox.subscribers(w.topic) || e.names AS names, e.names IS NOT NULL AS in_catalogue
          FROM outbox.job w
         CROSS JOIN LATERAL outbox.endpoints_since(w.tenant, w.topic, w.created_at) AS e (names)
         WHERE w.id = ANY (route_unrouted.ids) AND w.status = 'unrouted'
         ORDER BY w.id
    ),
    locked AS MATERIALIZED (
        SELECT w.names, j.*
          FROM wanted w
         CROSS JOIN LATERAL (
               SELECT k.* FROM outbox.job k WHERE k.id = w.id AND k.status = 'unrouted' FOR UPDATE
               ) j
         WHERE cardinality(w.names) > 0 OR w.in_catalogue
    ),
    placed AS MATERIALIZED (
        SELECT l.id, l.entity_key, l.names,
               (outbox.last_older_copy(l.names[1], l.entity_key, l.id) > l.id) IS TRUE AS follows_copy
          FROM locked l
         WHERE cardinality(l.names) > 0
    ),
    superseded AS MATERIALIZED (
        SELECT p.id
          FROM placed p
         WHERE p.follows_copy
            OR EXISTS (SELECT
                         FROM placed e
                        WHERE e.entity_key = p.entity_key AND e.id < p.id
                          AND p.names[1] = ANY (CASE WHEN e.follows_copy THEN e.names ELSE e.names[2:] END))
    ),
    copies AS MATERIALIZED (
        SELECT p.id, p.entity_key, n.name
          FROM placed p
         CROSS JOIN unnest(CASE WHEN p.id IN (TABLE superseded) THEN p.names ELSE p.names[2:] END) AS n (name)
    ),
    routed AS (
        UPDATE outbox.job j
           SET status = 'pending',
               routed = true,
               destination = (SELECT l.names[1] FROM locked l WHERE l.id = j.id)
         WHERE j.id = ANY (ARRAY(SELECT p.id FROM placed p EXCEPT TABLE superseded))
    ),
    unwanted AS (
        UPDATE outbox.job j
           SET status = 'discarded', discard_reason = 'no subscriber', holds_lane = false, finished_at = now()
         WHERE j.id = ANY (ARRAY(SELECT l.id FROM locked l WHERE cardinality(l.names) = 0))
    ),
    -- An unrouted job does not expire, so its row may be gone.
    noted AS (
        INSERT INTO outbox.expiry (check_at, job_id)
        SELECT now(), l.id FROM locked l WHERE l.expires_at IS NOT NULL
            ON CONFLICT DO NOTHING
    ),
    copied AS (
        INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, created_at, run_at, scheduled_at,
                                priority, max_attempts, content_type, traceparent, tracestate, headers, payload, body,
                                expires_at, tenant, routed)
        SELECT n.name, l.topic, l.entity_key, l.idempotency_key, l.created_at, l.run_at, l.scheduled_at,
               l.priority, l.max_attempts, l.content_type, l.traceparent, l.tracestate, l.headers, l.payload, l.body,
               l.expires_at, l.tenant, true
          FROM locked l
          JOIN copies n ON n.id = l.id
         ORDER BY l.id, n.name
        RETURNING job.id, job.destination, job.entity_key, job.idempotency_key
    ),
    replaced AS (
        UPDATE outbox.job j
           SET status = 'discarded', discard_reason = 'superseded', holds_lane = false, finished_at = now(),
               (destination, superseded_by) = (
                   SELECT min(c.destination), max(c.id)
                     FROM locked l
                     JOIN copied c ON c.destination = l.names[1] AND c.idempotency_key = l.idempotency_key
                    WHERE l.id = j.id)
         WHERE j.id = ANY (ARRAY(TABLE superseded))
    ),
    recorded AS (
        INSERT INTO outbox.routed_copy (destination, entity_hash, job_id, original_id)
        SELECT c.destination, hashtextextended(c.entity_key, 0), max(c.job_id), max(c.original_id)
          FROM (SELECT k.destination, k.entity_key, k.id AS job_id, NULL::bigint AS original_id FROM copied k
                 UNION ALL
                SELECT k.name, k.entity_key, NULL, k.id FROM copies k) c
         WHERE c.entity_key IS NOT NULL
         GROUP BY 1, 2
         ORDER BY 1, 2
            ON CONFLICT (destination, entity_hash) DO UPDATE SET job_id = excluded.job_id, original_id = excluded.original_id
    )
    SELECT l.id, l.names FROM locked l WHERE cardinality(l.names) > 0
$$;

REVOKE EXECUTE ON FUNCTION outbox.last_older_copy, outbox.newest_jobs FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.last_older_copy, outbox.newest_jobs TO outbox_relay;
GRANT EXECUTE ON FUNCTION outbox.newest_jobs TO outbox_reader;
GRANT SELECT ON outbox.routed_copy TO outbox_relay, outbox_reader;
