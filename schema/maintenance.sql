-- What upgrades, retention and restores need.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.


-- Upgrades

-- One row for each applied file of migrations/. `relay migrate` creates this table before the first of them.
CREATE TABLE outbox.migration (
    version              integer     NOT NULL,
    name                 text        NOT NULL,
    checksum             text        NOT NULL, -- SHA-256 of the file, which reveals an edited migration
    old_replicas_may_run boolean     NOT NULL, -- whether a replica that does not know the migration may still run
    applied_at           timestamptz NOT NULL DEFAULT now(),
    CONSTRAINT migration_pkey PRIMARY KEY (version)
);


-- Retention

-- A replay sends jobs that were delivered since the start of its range, and a backfill copies jobs of any age. Settles
-- call this function too, where `retention.done_s` is 0.
CREATE FUNCTION outbox.needed_since() RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM outbox.backfill b WHERE b.ended_at IS NULL AND b.aborted_at IS NULL) THEN
        RETURN '-infinity';
    END IF;
    RETURN coalesce((SELECT min(r.since) FROM outbox.replay r WHERE r.ended_at IS NULL), 'infinity');
END
$$;

COMMENT ON FUNCTION outbox.needed_since IS
    'Jobs that finished since then are needed by a replay or a backfill, so retention keeps them.';


-- Restores

-- A receiver that compares Relay-Sequence drops a job whose id is lower than one that it has seen, and a restored
-- database does not know which ids it gave after the backup. But no job id is higher than the microseconds since 1970:
-- producers draw fewer than a million ids a second, and outbox.reserve_ids does not pass that number. So this function
-- moves the sequence of jobs to the clock, which stays below 2^53 until the year 2255.
--
-- Ids that were set above the clock by hand are passed if the database knows them, or if `past` names the highest.
-- `ahead` says that there are such ids, so that the clock proves nothing.
--
-- setval cannot compare, and a lock on the sequence would stop the producers. So a sequence always moves by a million
-- or more: sessions that draw an id between the read and setval get one of that million.
--
-- Only this database knows the ids of operations and replays, so their sequences move only if they are behind.
CREATE FUNCTION outbox.advance_ids(past bigint, OUT from_id bigint, OUT to_id bigint, OUT ahead boolean)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    margin CONSTANT bigint := 1000000;
    highest bigint;
    clock_id bigint;
BEGIN
    IF past > 2 ^ 52 THEN
        RAISE EXCEPTION 'the id % is above 2^52, which leaves too few ids below 2^53', past
            USING ERRCODE = 'numeric_value_out_of_range';
    END IF;
    -- The lock of outbox.reserve_ids.
    PERFORM pg_advisory_xact_lock(7236828794);

    PERFORM setval('outbox.operation_id_seq', o.highest + margin)
       FROM (SELECT max(k.id) AS highest FROM outbox.operation k) o, outbox.operation_id_seq s
      WHERE s.last_value + s.is_called::integer <= o.highest;
    PERFORM setval('outbox.replay_id_seq', r.highest + margin)
       FROM (SELECT max(k.id) AS highest FROM outbox.replay k) r, outbox.replay_id_seq s
      WHERE s.last_value + s.is_called::integer <= r.highest;

    highest := greatest(past,
                        (SELECT max(j.id) FROM outbox.job j),
                        (SELECT max(a.job_id) FROM outbox.attempt a),
                        (SELECT max(o.job_id) FROM outbox.operation o),
                        (SELECT max(b.last_id) FROM outbox.backfill b));
    from_id := (SELECT s.last_value FROM outbox.job_id_seq s);
    clock_id := extract(epoch FROM clock_timestamp()) * 1000000;
    ahead := greatest(highest, from_id) > clock_id;
    to_id := setval('outbox.job_id_seq', greatest(clock_id, highest + margin, from_id + margin));
    IF NOT ahead THEN
        -- Right after another call the margin passes the clock, by a second at most. The next call relies on the clock.
        PERFORM pg_sleep((to_id - clock_id) / 1000000.0);
    END IF;
END
$$;

COMMENT ON FUNCTION outbox.advance_ids IS
    'Moves the sequences past every id that can have been used, also by transactions that a restore or a failover has '
    'lost.';
