-- Keeps new job ids above every id that a receiver has seen, even after a restore or failover has lost recent jobs.
--
-- This file documents the current schema and is never applied. `relay migrate` applies the files in migrations/.
--
-- A receiver that checks Relay-Sequence drops any job whose id is lower than one it has already seen, and a restored
-- database has no record of the ids allocated after the backup. However, producers allocate fewer than a million ids
-- per second, so ids stay below the current time in microseconds since 1970. The first INSERT into a database that may
-- have lost jobs therefore advances the id sequence to that clock value, which stays below 2^53 until the year 2255.
--
-- A stamp identifies the copy of outbox.job for which the sequence is known to be safe. It is a hash of the server's
-- start time and the path of the table's file, which contains the OID of the database:
--
--   Event                                                 What changes
--   promotion, point-in-time recovery, disk snapshot      the start time
--   restore of a dump, also in place after a TRUNCATE     the file
--   CREATE DATABASE ... TEMPLATE                          the database
--   logical replication                                   the trigger job_loaded_id clears the stamp
--
-- A restart cannot be distinguished from the restore of a disk snapshot, so it also advances the sequence. The stamp
-- starts out unset, because an upgraded database may be a restored one. Only the installation of a new outbox sets the
-- stamp without advancing the sequence (stamp_new_outbox.sql).


-- The stamp

-- A sequence, because its value is cheap to read, is visible to every snapshot, and survives a rollback. The name sorts
-- after job_id_seq, so that a data-only restore overwrites the stamp last.
CREATE SEQUENCE outbox.job_id_stamp MINVALUE -9223372036854775808 START 0;

COMMENT ON SEQUENCE outbox.job_id_stamp IS 'The value of outbox.current_id_stamp() when job ids were last known to be safe.';

-- Has no SET clause, so that PostgreSQL inlines it. Its names are resolved when it is created.
CREATE FUNCTION outbox.current_id_stamp() RETURNS bigint
    LANGUAGE sql STABLE
    RETURN pg_catalog.hashtextextended(
        pg_catalog.pg_relation_filepath('outbox.job'),
        (pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()) * 1000000)::bigint);

COMMENT ON FUNCTION outbox.current_id_stamp IS 'Identifies this copy of outbox.job and this start of the server.';


-- Advancing the sequences

-- Advances the job id sequence to the clock, and returns its new value as `to_id`. Ids above the clock value are also
-- skipped, provided that they appear in the database or that `past` is the highest of them. `ahead` is true if such ids
-- exist, in which case the clock is not a reliable upper bound.
--
-- setval has no compare-and-set form, and locking the sequence would block producers. A sequence therefore always
-- advances by at least a million, so that ids allocated between the read and setval fall within that margin.
--
-- Operation and replay ids are never used outside this database, so their sequences advance only if they are behind
-- their tables.
CREATE FUNCTION outbox.advance_sequences(past bigint, OUT to_id bigint, OUT ahead boolean)
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    margin CONSTANT bigint := 1000000;
    highest bigint;
    clock_id bigint;
BEGIN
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
    highest := greatest(highest, (SELECT s.last_value FROM outbox.job_id_seq s));
    clock_id := extract(epoch FROM clock_timestamp()) * 1000000;
    ahead := highest > clock_id;
    to_id := setval('outbox.job_id_seq', greatest(clock_id, highest + margin));
END
$$;

COMMENT ON FUNCTION outbox.advance_sequences IS 'Moves the sequences past the ids in the database, and job ids to the clock.';

-- Advances the sequences once if the stamp is out of date. Concurrent callers wait until that is done, but not for the
-- first caller's transaction: the lock is an uncommitted row, which is rolled back immediately. Any role could hold an
-- advisory lock. The lock timeout replaces the application's, which may be too short or unlimited.
CREATE FUNCTION outbox.ensure_fresh_ids() RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '5s'
AS $$
BEGIN
    INSERT INTO outbox.mutex (kind, name) VALUES ('ids', '');
    IF pg_sequence_last_value('outbox.job_id_stamp') IS DISTINCT FROM outbox.current_id_stamp() THEN
        PERFORM outbox.advance_sequences(NULL);
        PERFORM setval('outbox.job_id_stamp', outbox.current_id_stamp());
    END IF;
    RAISE SQLSTATE 'OB000';
EXCEPTION WHEN SQLSTATE 'OB000' THEN
    NULL; -- setval is not rolled back.
END
$$;

COMMENT ON FUNCTION outbox.ensure_fresh_ids IS 'Advances the sequences if this database may have lost jobs.';

-- Implements `relay advance-ids`, for ids that were used in another outbox. Returns the job id sequence's old and new
-- values as `from_id` and `to_id`. If the new value is slightly ahead of the clock, the function sleeps until the clock
-- catches up.
CREATE FUNCTION outbox.advance_ids(past bigint, OUT from_id bigint, OUT to_id bigint, OUT ahead boolean)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF past > 2 ^ 52 THEN
        RAISE EXCEPTION 'the id % is above 2^52, which leaves too few ids below 2^53', past
            USING ERRCODE = 'numeric_value_out_of_range';
    END IF;
    -- The lock of outbox.reserve_ids.
    PERFORM pg_advisory_xact_lock(7236828794);
    from_id := (SELECT s.last_value FROM outbox.job_id_seq s);
    -- Otherwise, a concurrent INSERT could set the sequence to a lower value afterward.
    PERFORM outbox.ensure_fresh_ids();
    SELECT a.to_id, a.ahead INTO to_id, ahead FROM outbox.advance_sequences(past) a;
    IF NOT ahead THEN
        -- Right after another call the margin passes the clock, by a second at most. The next call relies on the clock.
        PERFORM pg_sleep(to_id / 1000000.0 - extract(epoch FROM clock_timestamp()));
    END IF;
END
$$;

COMMENT ON FUNCTION outbox.advance_ids IS
    'Moves the sequences past every id that can have been used, also by transactions that a restore or a failover has '
    'lost.';


-- Triggers

-- A failure is only a warning, because losing the application's transaction is worse than reusing an id. The stamp then
-- stays out of date, so the next INSERT tries again.
CREATE FUNCTION outbox.check_id_stamp() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_sequence_last_value('outbox.job_id_stamp') = outbox.current_id_stamp() THEN
        RETURN NULL;
    END IF;
    PERFORM outbox.ensure_fresh_ids();
    RETURN NULL;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'outbox: could not advance job ids after a restart, restore or failover: %', SQLERRM
        USING HINT = 'The next INSERT tries again. If this warning repeats, run `relay check --schema`.';
    RETURN NULL;
END
$$;

COMMENT ON FUNCTION outbox.check_id_stamp IS 'Advances job ids before the first INSERT after a restart, restore or failover.';

-- A statement trigger fires before the first id is drawn. A WHEN clause would cost several times as much as the call,
-- because PostgreSQL parses it for every statement.
CREATE TRIGGER job_check_id_stamp BEFORE INSERT ON outbox.job
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.check_id_stamp();

ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_check_id_stamp;

-- Logical replication copies jobs but not sequences, and fires no statement triggers when it applies a change. A job
-- with an id that this database has not drawn clears the stamp, so that the first INSERT after the switchover advances
-- the sequence, even if the subscriber is a new outbox or has inserted jobs before.
CREATE FUNCTION outbox.clear_id_stamp() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_sequence_last_value('outbox.job_id_stamp') <> 0
       AND NEW.id > coalesce(pg_sequence_last_value('outbox.job_id_seq'), 0) THEN
        PERFORM setval('outbox.job_id_stamp', 0);
    END IF;
    RETURN NULL;
END
$$;

COMMENT ON FUNCTION outbox.clear_id_stamp IS 'Records that a loaded job has an id from another database.';

CREATE TRIGGER job_loaded_id AFTER INSERT ON outbox.job
    FOR EACH ROW
    EXECUTE FUNCTION outbox.clear_id_stamp();

ALTER TABLE outbox.job ENABLE REPLICA TRIGGER job_loaded_id;
