-- Records the deleted deliveries that have overtaken an older job.
--
-- why:          an old job must not be sent after a newer job of its entity, even if retention has deleted that job
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, without reading its rows
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.pruned_lane (
    entity_hash bigint NOT NULL, -- not the entity key, which an erasure would have to remove
    destination text   NOT NULL,
    deleted_id  bigint NOT NULL, -- the newest delivered job that is gone, or 0
    last_id     bigint NOT NULL, -- no job with a higher id depends on this row
    CONSTRAINT pruned_lane_pkey PRIMARY KEY (entity_hash, destination)
);

CREATE INDEX pruned_lane_last ON outbox.pruned_lane (last_id);

COMMENT ON TABLE outbox.pruned_lane IS 'The newest deleted delivery of each lane in which an older job remains.';

CREATE TABLE outbox.pruned_delivery (
    destination text        NOT NULL,
    finished_at timestamptz NOT NULL,
    CONSTRAINT pruned_delivery_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.pruned_delivery IS
    'For each destination, the latest delivery that may have been deleted without a record in outbox.pruned_lane.';

CREATE FUNCTION outbox.pruned_until(destination text) RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    RETURN coalesce((SELECT p.finished_at FROM outbox.pruned_delivery p WHERE p.destination = pruned_until.destination),
                    '-infinity');
END
$$;

CREATE FUNCTION outbox.record_deletions(destinations text[], entity_keys text[], ids bigint[], times timestamptz[])
    RETURNS void
    LANGUAGE plpgsql STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_sort = off
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
BEGIN
    IF (SELECT count(*) < 2
          FROM pg_index i
         WHERE i.indexrelid IN (to_regclass('outbox.job_entity'), to_regclass('outbox.job_dead_entity'))
           AND i.indisvalid) THEN
        -- A settle's time is a minute ahead, which keeps it from updating the row every time.
        INSERT INTO outbox.pruned_delivery AS p (destination, finished_at)
        SELECT d.name, max(coalesce(d.at, now()))
          FROM unnest(destinations, ids, times) AS d (name, id, at)
         WHERE d.id > 0
         GROUP BY d.name
        HAVING max(least(d.at, now())) > outbox.pruned_until(d.name)
         ORDER BY d.name
            ON CONFLICT (destination) DO UPDATE SET finished_at = greatest(p.finished_at, excluded.finished_at);
        RETURN;
    END IF;

    WITH lane AS MATERIALIZED (
        SELECT d.*, hashtextextended(d.key, 0) AS hash,
               CASE WHEN (SELECT p.last_id FROM outbox.pruned_lane p ORDER BY p.last_id DESC LIMIT 1) IS NOT NULL
                    THEN (SELECT true
                            FROM outbox.pruned_lane p
                           WHERE p.entity_hash = hashtextextended(d.key, 0) AND p.destination = d.name)
               END IS TRUE AS has_row
          FROM unnest(destinations, entity_keys, ids, times) AS d (name, key, id, at)
    ),
    checked AS MATERIALIZED (
        -- A lane keeps its row while it has any job. The sort orders select the lane's indexes.
        SELECT l.name, l.hash, l.id, l.has_row,
               (CASE WHEN (SELECT true FROM outbox.job j WHERE j.status = 'dead' AND j.entity_key <> ''
                            ORDER BY j.entity_key, j.destination LIMIT 1)
                     THEN (SELECT j.id < b.id
                             FROM outbox.job j
                            WHERE j.status = 'dead' AND j.entity_key <> '' AND j.entity_key BETWEEN l.key AND l.key
                              AND j.destination BETWEEN l.name AND l.name
                            ORDER BY j.entity_key, j.destination, j.id LIMIT 1) END
                OR CASE WHEN (SELECT true FROM outbox.job j
                               WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination IS NULL
                               ORDER BY j.destination, j.entity_key LIMIT 1)
                        THEN (SELECT j.id < b.id
                                FROM outbox.job j
                               WHERE j.holds_lane AND j.destination IS NULL AND j.entity_key BETWEEN l.key AND l.key
                               ORDER BY j.destination, j.entity_key, j.id LIMIT 1) END
                OR CASE WHEN b.may_be_unordered
                        THEN (SELECT j.id < b.id
                                FROM outbox.job j
                               WHERE j.holds_lane AND j.destination = l.name AND j.entity_key BETWEEN l.key AND l.key
                               ORDER BY j.entity_key, j.id LIMIT 1) END
                -- A settle deletes its job before retention deletes the lane's older discarded jobs.
                OR CASE WHEN b.may_be_unordered OR l.at > now()
                        -- job_entity mixes all destinations, so the scan is capped. An extra row is harmless.
                        THEN (SELECT count(*) = 32 OR bool_or(f.destination = l.name)
                                FROM (SELECT j.destination
                                        FROM outbox.job j
                                       WHERE j.status IN ('done', 'discarded') AND j.entity_key IS NOT NULL
                                         AND j.entity_key = ANY (ARRAY[l.key]) AND j.id < b.id
                                       ORDER BY j.entity_key DESC, j.id DESC LIMIT 32) f) END
               ) IS TRUE AS is_needed
          FROM lane l
         CROSS JOIN LATERAL (
               SELECT CASE WHEN l.has_row THEN 9223372036854775807 ELSE l.id END AS id,
                      l.has_row OR l.at IS NULL
                      -- The size check limits how many deleted rows the next lookup can have to pass.
                      OR (SELECT pg_relation_size('outbox.delivery') > 32768)
                      OR (SELECT v.job_id FROM outbox.delivery v ORDER BY v.job_id LIMIT 1) < l.id AS may_be_unordered
               ) b
         WHERE l.has_row OR l.id > 0
    ),
    removed AS (
        DELETE FROM outbox.pruned_lane p
         USING checked c
         WHERE p.entity_hash = ANY (ARRAY[c.hash]) AND p.destination = c.name AND c.has_row AND NOT c.is_needed
    )
    -- Rows are locked in key order, so that two replicas do not deadlock.
    INSERT INTO outbox.pruned_lane AS p (entity_hash, destination, deleted_id, last_id)
    SELECT c.hash, c.name, max(c.id), max(c.id)
      FROM checked c
     WHERE c.is_needed AND c.id > 0
     GROUP BY c.hash, c.name
     ORDER BY c.hash, c.name
        ON CONFLICT (entity_hash, destination) DO UPDATE
       SET deleted_id = greatest(p.deleted_id, excluded.deleted_id), last_id = greatest(p.last_id, excluded.last_id);
END
$$;

CREATE FUNCTION outbox.record_deleted_jobs() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM deleted d WHERE d.entity_key IS NOT NULL) THEN
        PERFORM outbox.record_deletions(array_agg(l.destination), array_agg(l.entity_key), array_agg(l.id), array_agg(l.at))
           FROM (SELECT d.destination, d.entity_key, max(coalesce(d.finished_at, now() + interval '1 min')) AS at,
                        max(CASE WHEN d.status IN ('done', 'running') OR (d.redrive AND NOT d.holds_lane)
                                 THEN d.id ELSE 0 END) AS id
                   FROM deleted d
                  WHERE d.entity_key IS NOT NULL AND d.destination IS NOT NULL
                    -- A backfill renumbers a job by deleting it and inserting it again.
                    AND d.destination NOT IN (SELECT b.destination FROM outbox.backfill b
                                               WHERE b.phase = 'move' AND b.ended_at IS NULL)
                  GROUP BY d.destination, d.entity_key) l;
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER job_record_deletions AFTER DELETE ON outbox.job
    REFERENCING OLD TABLE AS deleted
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.record_deleted_jobs();

-- Earlier releases did not record their deletions. Assume that they deleted everything before the oldest finished job.
INSERT INTO outbox.pruned_delivery (destination, finished_at)
SELECT d.name, h.finished_at
  FROM (SELECT least(now(),
                     (SELECT j.finished_at FROM outbox.job j WHERE j.status IN ('done', 'discarded')
                       ORDER BY j.finished_at LIMIT 1))) AS h (finished_at)
 CROSS JOIN LATERAL (
       SELECT r.name FROM outbox.destination r
        UNION ALL
       SELECT e.name FROM outbox.endpoint e WHERE e.created_at < h.finished_at
       ) d;

REVOKE EXECUTE ON FUNCTION outbox.pruned_until, outbox.record_deletions, outbox.record_deleted_jobs FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.pruned_until, outbox.record_deletions TO outbox_relay;
GRANT SELECT, INSERT, UPDATE ON outbox.pruned_delivery TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.pruned_lane TO outbox_relay;
GRANT SELECT ON outbox.pruned_delivery, outbox.pruned_lane TO outbox_reader;
