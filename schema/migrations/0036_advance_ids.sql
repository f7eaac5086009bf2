-- After a restore or a failover, job ids can be moved past all that the lost transactions may have used.
--
-- why:          a receiver that compares Relay-Sequence drops new events whose ids are lower than those it has seen
-- locks:        none that anybody can wait for: one function is new, and one is replaced
-- old replicas: may run
-- transaction:  one

-- A restored database does not know which ids it gave after the backup. But no job id is higher than the microseconds
-- since 1970: producers draw fewer than a million ids a second, and outbox.reserve_ids does not pass that number. So the
-- sequence of jobs moves to the clock. The clock stays below 2^53 until the year 2255.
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

REVOKE EXECUTE ON FUNCTION outbox.advance_ids FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.advance_ids TO outbox_relay;

COMMENT ON FUNCTION outbox.advance_ids IS 'Moves the sequences past every id that can have been used, also by transactions that a restore or a failover has lost.';

-- Reserves as many job ids as there may be jobs, and returns the first and the last. Producers that draw an id between
-- the read and setval get one of the million before them.
--
-- After outbox.advance_ids the range of ids says nothing about the number of jobs, and reserving it would double the
-- ids with each backfill. The size of the primary key limits that number without a scan: each id takes 20 bytes of it.
CREATE OR REPLACE FUNCTION outbox.reserve_ids(OUT first_id bigint, OUT last_id bigint)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- Some jobs may be inserted while the backfill waits for open transactions.
    jobs bigint := (SELECT least(coalesce(max(j.id) - min(j.id), 0), pg_relation_size('outbox.job_pkey') / 20) + 10000000
                      FROM outbox.job j);
    drawn bigint;
    clock_id bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(7236828794);
    drawn := nextval('outbox.job_id_seq');
    first_id := drawn + 1000000;
    last_id := first_id + jobs;
    clock_id := extract(epoch FROM clock_timestamp()) * 1000000;
    IF drawn <= clock_id AND clock_id < last_id THEN
        RAISE EXCEPTION 'job ids were advanced a moment ago, and must not pass the clock: begin the backfill in % s',
                        ceil((last_id - clock_id) / 1000000.0)
            USING ERRCODE = 'sequence_generator_limit_exceeded';
    END IF;
    PERFORM setval('outbox.job_id_seq', last_id);
END
$$;
