-- A job's position, which orders its lane, and the lookups that follow it. See docs/design/lanes.md.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- A job's position is its id, unless the job has *moved* to the end of its lane. Positions and ids come from the same
-- sequence, so no two jobs share a position, and a position is never below its job's id.
--
-- The indexes of outbox.job are in id order, and cannot be rebuilt without blocking producers. To read jobs in the order
-- of their positions, merge the jobs that have not moved with those in outbox.changed_position.

-- Returns the position of a row of outbox.job. The function has no SET clause, so that PostgreSQL inlines it. Naming the
-- row type would create a dependency, which `pg_restore --clean` cannot drop if the dump lacks the function.
CREATE FUNCTION outbox.position_of(job anyelement) RETURNS bigint
    LANGUAGE sql IMMUTABLE
AS $$
    SELECT coalesce(job.relay_sequence, job.id)
$$;

COMMENT ON FUNCTION outbox.position_of IS 'A job''s place in the order of delivery, which is sent as Relay-Sequence.';


-- The index of moved jobs

-- This is a table because a real index could be missing; see `job_entity`. A row can outlive its job, so readers check
-- the job's `relay_sequence`. The name sorts before `job`, so that a data-only restore fills this table first.
CREATE TABLE outbox.changed_position (
    position    bigint NOT NULL,
    job_id      bigint NOT NULL,
    entity_hash bigint NOT NULL, -- not the entity key, which an erasure would have to remove
    CONSTRAINT changed_position_pkey PRIMARY KEY (position)
) WITH (
    -- Truncating the empty pages would take a lock that blocks producers.
    vacuum_truncate = false
);

CREATE INDEX changed_position_entity ON outbox.changed_position (entity_hash, position);

COMMENT ON TABLE outbox.changed_position IS 'The jobs that have a relay_sequence, in the order of that column.';

-- Maintains outbox.changed_position. outbox.route does that for a restored or copied job, because another INSERT trigger
-- would slow down every producer.
CREATE FUNCTION outbox.index_position() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    IF OLD.relay_sequence IS NOT NULL THEN
        DELETE FROM outbox.changed_position m WHERE m.position = OLD.relay_sequence AND m.job_id = OLD.id;
    END IF;
    IF NEW.relay_sequence IS NOT NULL AND NEW.entity_key IS NOT NULL THEN
        INSERT INTO outbox.changed_position (position, job_id, entity_hash)
        VALUES (NEW.relay_sequence, NEW.id, hashtextextended(NEW.entity_key, 0))
            ON CONFLICT (position) DO UPDATE SET job_id = excluded.job_id, entity_hash = excluded.entity_hash;
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER job_index_position AFTER UPDATE OF relay_sequence ON outbox.job
    FOR EACH ROW
    EXECUTE FUNCTION outbox.index_position();

CREATE TRIGGER job_forget_position AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.relay_sequence IS NOT NULL)
    EXECUTE FUNCTION outbox.index_position();

-- Returns the id at which a scan in id order must start to find all of an entity's jobs from the position `start` on.
-- It reads all moved jobs in that range.
CREATE FUNCTION outbox.lowest_id(entity_key text, start bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
BEGIN
    RETURN least(start, (SELECT min(m.job_id)
                           FROM outbox.changed_position m
                          WHERE m.entity_hash BETWEEN hashtextextended(entity_key, 0) AND hashtextextended(entity_key, 0)
                            AND (m.entity_hash, m.position) >= (hashtextextended(entity_key, 0), start)));
END
$$;


-- A lane's next job

-- Returns the job with `holds_lane` that has the lane's lowest position above `after`, or nulls.
CREATE FUNCTION outbox.next_in_lane(destination text, entity_key text, after bigint, OUT id bigint, OUT "position" bigint)
    LANGUAGE plpgsql STABLE STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_sort = off
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    hash bigint := hashtextextended(entity_key, 0);
    best record;
    other record;
BEGIN
    -- Each scan ends at the best position so far. Otherwise, it could pass many finished or moved jobs on every call.
    SELECT j.id, outbox.position_of(j) AS position, j.id AS first_id INTO best
      FROM outbox.job j
     WHERE j.holds_lane AND j.destination = destination AND j.entity_key BETWEEN entity_key AND entity_key AND j.id > after
     ORDER BY j.destination, j.entity_key, j.id
     LIMIT 1;
    id := best.id;
    position := best.position;

    SELECT m.job_id AS id, m.position INTO other
      FROM outbox.changed_position m
     WHERE m.entity_hash = ANY (ARRAY[hash]) AND m.position > after
       AND m.position < coalesce(best.position, 9223372036854775807)
       AND (SELECT j.holds_lane AND j.relay_sequence = m.position AND j.destination = destination
                   AND j.entity_key = entity_key
              FROM outbox.job j
             WHERE j.id = m.job_id)
     ORDER BY m.entity_hash, m.position
     LIMIT 1;
    IF FOUND THEN
        id := other.id;
        position := other.position;
    END IF;

    IF best.first_id < position THEN
        SELECT j.id INTO other
          FROM outbox.job j
         WHERE j.holds_lane AND j.destination = ANY (ARRAY[destination]) AND j.entity_key = entity_key
           AND j.id > best.first_id AND j.id < next_in_lane.position AND j.relay_sequence IS NULL
         ORDER BY j.destination, j.entity_key, j.id
         LIMIT 1;
        IF FOUND THEN
            id := other.id;
            position := other.id;
        END IF;
    END IF;
END
$$;


-- A lane's holder

-- If many jobs of a lane have moved, finding its holder means passing all of them in job_lane. This table caches the
-- result, so that draining the lane takes linear time. Deleting a row is always safe.
CREATE TABLE outbox.lane_start (
    destination text   NOT NULL,
    entity_hash bigint NOT NULL,
    position    bigint NOT NULL,
    CONSTRAINT lane_start_pkey PRIMARY KEY (destination, entity_hash)
);

COMMENT ON TABLE outbox.lane_start IS 'The position of the first job in lanes with many moved jobs. Usually empty.';

-- Returns the job with `holds_lane` that has the lane's lowest position. `first_id` is the lane's lowest id with
-- `holds_lane`. `is_far` is true if the first 32 jobs by id did not settle the question.
--
-- A job that commits late without moving can lie below the cached position. It is found once it is among those 32 jobs,
-- so it still precedes every job with a higher id.
CREATE FUNCTION outbox.first_in_lane(
    destination text, entity_key text, first_id bigint, OUT id bigint, OUT "position" bigint, OUT is_far boolean
)
    LANGUAGE plpgsql STABLE STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_sort = off
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    job record;
    scanned integer := 0;
    cached bigint;
BEGIN
    FOR job IN SELECT j.id, outbox.position_of(j) AS position
                 FROM outbox.job j
                WHERE j.holds_lane AND j.destination = destination AND j.entity_key BETWEEN entity_key AND entity_key
                  AND j.id >= first_id
                ORDER BY j.destination, j.entity_key, j.id
                LIMIT 32
    LOOP
        IF (position < job.position) IS NOT TRUE THEN
            id := job.id;
            position := job.position;
        END IF;
        -- No job with a higher id can have a lower position.
        EXIT WHEN position <= job.id;
        scanned := scanned + 1;
    END LOOP;
    is_far := scanned = 32;
    IF NOT is_far THEN
        RETURN;
    END IF;
    SELECT s.position INTO cached
      FROM outbox.lane_start s
     WHERE s.destination = destination AND s.entity_hash = hashtextextended(entity_key, 0);
    IF cached <= position THEN
        job := outbox.next_in_lane(destination, entity_key, cached - 1);
    ELSE
        SELECT m.pair[2] AS id, m.pair[1] AS position INTO job
          FROM (SELECT min(ARRAY[k.position, k.id]) AS pair
                  FROM (SELECT j.id, outbox.position_of(j) AS position
                          FROM outbox.job j
                         WHERE j.holds_lane AND j.destination = ANY (ARRAY[destination]) AND j.entity_key = entity_key
                           AND j.id >= first_id AND j.id < first_in_lane.position
                         ORDER BY j.destination, j.entity_key, j.id) k) m;
    END IF;
    IF job.position < position THEN
        id := job.id;
        position := job.position;
    END IF;
END
$$;

-- Returns the id that outbox.first_in_lane finds, and updates the cache. The caller must have locked the lane.
CREATE FUNCTION outbox.advance_lane(destination text, entity_key text, first_id bigint) RETURNS bigint
    LANGUAGE plpgsql STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_sort = off
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    hash bigint := hashtextextended(entity_key, 0);
    is_cached boolean;
    holder record;
BEGIN
    -- Waits for a transaction that is clearing the cache, so that the lookup sees that transaction's jobs.
    PERFORM FROM outbox.lane_start s WHERE s.destination = destination AND s.entity_hash = hash FOR UPDATE;
    is_cached := FOUND;
    holder := outbox.first_in_lane(destination, entity_key, first_id);
    IF holder.is_far AND NOT is_cached THEN
        -- Lookups from the cache rely on outbox.changed_position, which a partial restore can leave incomplete.
        PERFORM FROM outbox.job j
          WHERE j.holds_lane AND j.destination = ANY (ARRAY[destination]) AND j.entity_key = entity_key
            AND j.relay_sequence IS NOT NULL
            AND (SELECT m.job_id FROM outbox.changed_position m WHERE m.position = j.relay_sequence) IS NULL
          ORDER BY j.destination, j.entity_key, j.id
          LIMIT 1;
        IF FOUND THEN
            RETURN holder.id;
        END IF;
    END IF;
    IF holder.is_far THEN
        INSERT INTO outbox.lane_start (destination, entity_hash, position) VALUES (destination, hash, holder.position)
            ON CONFLICT ON CONSTRAINT lane_start_pkey DO UPDATE SET position = excluded.position;
    ELSIF is_cached THEN
        DELETE FROM outbox.lane_start s WHERE s.destination = destination AND s.entity_hash = hash;
    END IF;
    RETURN holder.id;
END
$$;

-- Clears the cache when an existing job enters the lane, as in a redrive, a resend or `relay route`.
CREATE FUNCTION outbox.clear_lane_start() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    DELETE FROM outbox.lane_start s
     WHERE s.destination = NEW.destination AND s.entity_hash = hashtextextended(NEW.entity_key, 0);
    RETURN NULL;
END
$$;

-- Claims set `holds_lane` too, so the trigger names columns that only these other statements set.
CREATE TRIGGER job_clear_lane_start AFTER UPDATE OF destination, revived ON outbox.job
    FOR EACH ROW
    WHEN (NEW.holds_lane AND NEW.entity_key IS NOT NULL)
    EXECUTE FUNCTION outbox.clear_lane_start();


-- Jobs that enter a lane late

-- Returns a lane's highest positions above the position `after_id`, for relay/engine/lanes/overtaken.sql. `sent_id` is for
-- jobs that are running or have been delivered. `waiting_id` is for jobs that hold the lane, and is exact only if it is
-- above `sent_id`. The function reads the entity's rows of outbox.changed_position above `sent_id`.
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
DECLARE
    hash bigint := hashtextextended(entity_key, 0);
    moved record;
    job record;
    scanned integer := 0;
    first_id bigint;
    last_id bigint;
    -- Moved jobs with higher ids than these cannot change `sent_id` and `waiting_id`.
    max_sent_id bigint := 9223372036854775807;
    max_waiting_id bigint;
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
             WHERE p.entity_hash = hash AND p.destination = destination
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

    FOR moved IN SELECT m.position, m.job_id
                   FROM outbox.changed_position m
                  WHERE m.entity_hash BETWEEN hash AND hash AND m.position > greatest(after_id, sent_id)
                  ORDER BY m.entity_hash DESC, m.position DESC
    LOOP
        scanned := scanned + 1;
        -- A redrive or `relay route` calls this function for every batch, and must not look up all the jobs that it has
        -- not reached yet. Finding the ids to skip costs more than a few lookups, so short lanes do without.
        IF scanned = 32 THEN
            SELECT min(m.job_id), max(m.job_id) INTO first_id, last_id
              FROM outbox.changed_position m
             WHERE m.entity_hash BETWEEN hash AND hash AND (m.entity_hash, m.position) > (hash, greatest(after_id, sent_id));
            max_sent_id := greatest(
                (SELECT j.id
                   FROM outbox.job j
                  WHERE j.status IN ('done', 'discarded') AND j.entity_key BETWEEN entity_key AND entity_key
                    AND j.id BETWEEN first_id AND last_id
                    AND (j.status = 'done' AND j.destination = destination
                         AND j.relay_sequence > greatest(after_id, sent_id)) IS TRUE
                  ORDER BY j.entity_key DESC, j.id DESC
                  LIMIT 1),
                (SELECT j.id
                   FROM outbox.job j
                  WHERE j.status = 'running' AND j.destination = destination AND j.entity_key = entity_key
                    AND (j.relay_sequence > greatest(after_id, sent_id)) IS TRUE),
                (SELECT max(d.job_id) FROM outbox.delivery d WHERE d.job_id BETWEEN first_id AND last_id));
            IF moved.position > coalesce(waiting_id, 0) THEN
                SELECT j.id INTO max_waiting_id
                  FROM outbox.job j
                 WHERE j.holds_lane AND j.destination = destination AND j.entity_key BETWEEN entity_key AND entity_key
                   AND j.id BETWEEN first_id AND last_id AND (j.relay_sequence > greatest(after_id, waiting_id)) IS TRUE
                 ORDER BY j.destination DESC, j.entity_key DESC, j.id DESC
                 LIMIT 1;
            END IF;
        END IF;
        EXIT WHEN max_sent_id IS NULL AND max_waiting_id IS NULL;
        CONTINUE WHEN (moved.job_id <= greatest(max_sent_id, max_waiting_id)) IS NOT TRUE;

        SELECT j.holds_lane,
               j.status IN ('done', 'running')
               OR (j.redrive AND (SELECT true FROM outbox.delivery d WHERE d.job_id = j.id LIMIT 1)) AS is_sent
          INTO job
          FROM outbox.job j
         WHERE j.id = moved.job_id
           AND (j.relay_sequence = moved.position AND j.destination = destination AND j.entity_key = entity_key) IS TRUE;
        IF job.holds_lane THEN
            waiting_id := greatest(waiting_id, moved.position);
            max_waiting_id := NULL;
        END IF;
        IF job.is_sent THEN
            sent_id := moved.position;
            EXIT;
        END IF;
    END LOOP;
END
$$;
