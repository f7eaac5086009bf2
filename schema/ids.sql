-- Keeps new job ids above every id that a receiver has seen, even after a restore or failover has lost recent jobs.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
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
--   logical replication                                   the trigger job_follow_id clears the stamp
--
-- A restart cannot be distinguished from the restore of a disk snapshot, so it also advances the sequence. The stamp
-- starts out unset, so the first job of a new outbox has an id from the clock too. A column or receiver that is limited
-- to 32 bits then fails in development, and not after the first restart in production.


-- The stamp

-- A sequence, because its value is cheap to read, is visible to every snapshot, and survives a rollback. The name sorts
-- after job_id_seq, so that a data-only restore overwrites the stamp last.
--
-- Monitors of sequence exhaustion must not report it. Most skip a sequence that cycles. For the others, the stamp has
-- only 56 bits, so it stays far from the maximum. The negative range lets dumps with a 64-bit stamp be restored.
CREATE SEQUENCE outbox.job_id_stamp MINVALUE -9223372036854775808 START 0 CYCLE;

COMMENT ON SEQUENCE outbox.job_id_stamp IS 'The value of outbox.current_id_stamp when job ids were last advanced.';

-- These two functions have no SET clause, so that PostgreSQL inlines them. The names in a RETURN body are resolved when
-- the function is created, so the caller's search_path has no effect. The table is a parameter for the same
-- reason: naming it would create a dependency, which `pg_restore --clean` cannot drop if the dump lacks the function.
CREATE FUNCTION outbox.current_id_stamp(job_table regclass) RETURNS bigint
    LANGUAGE sql STABLE
    RETURN pg_catalog.hashtextextended(
        pg_catalog.pg_relation_filepath(job_table),
        (pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()) * 1000000::float8)::bigint)
        & 72057594037927935;

COMMENT ON FUNCTION outbox.current_id_stamp IS 'Identifies this copy of outbox.job and this start of the server.';

CREATE FUNCTION outbox.has_fresh_ids(job_table regclass) RETURNS boolean
    LANGUAGE sql
    RETURN (pg_catalog.pg_sequence_last_value('outbox.job_id_stamp') = outbox.current_id_stamp(job_table)) IS TRUE;

COMMENT ON FUNCTION outbox.has_fresh_ids IS 'False if the next INSERT will advance the job id sequence.';


-- Advancing job ids automatically

-- Advances the job id sequence to the clock if the stamp is out of date.
--
-- setval has no compare-and-set form, and locking the sequence would block producers. A sequence therefore always
-- advances by at least a million, so that ids allocated between the read and setval fall within that margin. If ids are
-- already ahead of the clock, the margin is also the only protection against reusing lost ids. outbox.route
-- recognizes another session's advance by the margin.
--
-- Concurrent callers wait for the first caller, but not for its transaction: the lock is an uncommitted row, which is
-- rolled back immediately. An advisory lock could be held by any role. The lock timeout replaces the application's,
-- which may be too short or unlimited. The function reads no history tables, which VACUUM FULL may have locked.
CREATE FUNCTION outbox.ensure_fresh_ids() RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '5s'
AS $$
BEGIN
    INSERT INTO outbox.mutex (kind, name) VALUES ('ids', '');
    IF NOT outbox.has_fresh_ids('outbox.job') THEN
        PERFORM setval('outbox.job_id_seq',
                       greatest((extract(epoch FROM clock_timestamp()) * 1000000)::bigint,
                                greatest(s.last_value, (SELECT max(j.id) FROM outbox.job j),
                                         (SELECT max(m.position) FROM outbox.changed_position m)) + 1000000))
           FROM outbox.job_id_seq s;
        PERFORM setval('outbox.job_id_stamp', outbox.current_id_stamp('outbox.job'));
    END IF;
    RAISE SQLSTATE 'OB000';
EXCEPTION WHEN SQLSTATE 'OB000' THEN
    NULL; -- setval is not rolled back.
END
$$;

COMMENT ON FUNCTION outbox.ensure_fresh_ids IS 'Advances the job id sequence if this database may have lost jobs.';


-- Logical replication

-- Logical replication copies rows but not sequences. This function keeps the sequence that the trigger names above the
-- replicated ids, whatever the subscriber's clock says.
--
-- The publisher may also have delivered jobs that never arrive here. A replicated job therefore clears the stamp, so
-- that the first INSERT after the switchover advances the sequence to the clock, even if the subscriber is a new outbox
-- or has inserted jobs before. The stamp is kept while the sequence is within its margin of the clock. Otherwise,
-- alternating local and replicated jobs would push ids ahead of the clock by a second each.
CREATE FUNCTION outbox.follow_loaded_id() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    margin CONSTANT bigint := 1000000;
    sequence_name CONSTANT regclass := TG_ARGV[0];
    last_id bigint := coalesce(pg_sequence_last_value(sequence_name), 0);
BEGIN
    IF NEW.id > last_id THEN
        last_id := setval(sequence_name, NEW.id + margin);
    END IF;
    IF TG_TABLE_NAME = 'job' AND pg_sequence_last_value('outbox.job_id_stamp') <> 0 THEN
        IF NEW.created_at <> now() AND last_id + margin < extract(epoch FROM clock_timestamp()) * 1000000 THEN
            PERFORM setval('outbox.job_id_stamp', 0);
        END IF;
    END IF;
    RETURN NULL;
END
$$;

COMMENT ON FUNCTION outbox.follow_loaded_id IS 'Keeps a sequence above the ids of rows from another database.';

CREATE TRIGGER job_follow_id AFTER INSERT ON outbox.job
    FOR EACH ROW
    EXECUTE FUNCTION outbox.follow_loaded_id('outbox.job_id_seq');

CREATE TRIGGER operation_follow_id AFTER INSERT ON outbox.operation
    FOR EACH ROW
    EXECUTE FUNCTION outbox.follow_loaded_id('outbox.operation_id_seq');

CREATE TRIGGER replay_follow_id AFTER INSERT ON outbox.replay
    FOR EACH ROW
    EXECUTE FUNCTION outbox.follow_loaded_id('outbox.replay_id_seq');

ALTER TABLE outbox.job ENABLE REPLICA TRIGGER job_follow_id;
ALTER TABLE outbox.operation ENABLE REPLICA TRIGGER operation_follow_id;
ALTER TABLE outbox.replay ENABLE REPLICA TRIGGER replay_follow_id;


-- Advancing ids manually

-- Implements `relay advance-ids`, for ids that were used in another outbox. Advances the job id sequence to the clock,
-- and returns its old and new values as `from_id` and `to_id`. If the new value is slightly ahead of the clock, the
-- function sleeps until the clock catches up.
--
-- Ids above the clock value are also skipped, provided that they appear in the database or that `past` is the highest
-- of them. `ahead` is true if such ids exist, in which case the clock is not a reliable upper bound.
--
-- Operation and replay ids are never used outside this database, so their sequences advance only if they are behind
-- their tables.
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
                        (SELECT max(m.position) FROM outbox.changed_position m),
                        (SELECT max(a.job_id) FROM outbox.attempt a),
                        (SELECT max(o.job_id) FROM outbox.operation o),
                        (SELECT max(b.last_id) FROM outbox.backfill b));
    from_id := (SELECT s.last_value FROM outbox.job_id_seq s);
    ahead := greatest(highest, from_id) > extract(epoch FROM clock_timestamp()) * 1000000;
    -- Otherwise, the first INSERT after a restart could concurrently set the sequence to a lower value.
    PERFORM outbox.ensure_fresh_ids();
    highest := greatest(highest, (SELECT s.last_value FROM outbox.job_id_seq s));
    clock_id := extract(epoch FROM clock_timestamp()) * 1000000;
    to_id := setval('outbox.job_id_seq', greatest(clock_id, highest + margin));
    IF NOT ahead THEN
        -- Right after another call the margin passes the clock, which the next restore or failover relies on.
        PERFORM pg_sleep((to_id - clock_id) / 1000000.0);
    END IF;
END
$$;

COMMENT ON FUNCTION outbox.advance_ids IS
    'Moves the sequences past every id that can have been used, also by transactions that a restore or a failover has '
    'lost.';
