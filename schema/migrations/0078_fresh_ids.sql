-- Advances job ids automatically after a restore or failover. schema/ids.sql explains how.
--
-- why:          a receiver that drops older events ignores jobs with reused ids, and nobody can run a command between an
--               automatic failover and the next INSERT
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, outbox.operation and outbox.replay, briefly
-- old replicas: may run
-- transaction:  one

-- Ids will no longer fit in 32 bits, so the application's INSERT into such a column would fail.
DO $$
DECLARE
    fixes text := (
        SELECT pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s ALTER %I TYPE bigint', k.conrelid::regclass, a.attname),
                                     '; ' ORDER BY k.oid)
          FROM pg_catalog.pg_constraint k
          JOIN pg_catalog.pg_attribute id ON id.attrelid = k.confrelid AND id.attname = 'id'
          JOIN pg_catalog.pg_attribute a
            ON a.attrelid = k.conrelid AND a.attnum = k.conkey[pg_catalog.array_position(k.confkey, id.attnum)]
         WHERE k.confrelid = 'outbox.job'::regclass AND k.conparentid = 0 AND a.attlen IN (2, 4));
BEGIN
    IF fixes IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'datatype_mismatch', MESSAGE =
            'new job ids will have 16 digits, but a column that references outbox.job is too small for them; run '
            || fixes || ', and migrate again';
    END IF;
END
$$;

CREATE SEQUENCE outbox.job_id_stamp MINVALUE -9223372036854775808 START 0;

COMMENT ON SEQUENCE outbox.job_id_stamp IS 'The value of outbox.current_id_stamp when job ids were last advanced.';

CREATE FUNCTION outbox.current_id_stamp(job_table regclass) RETURNS bigint
    LANGUAGE sql STABLE
    RETURN pg_catalog.hashtextextended(
        pg_catalog.pg_relation_filepath(job_table),
        (pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()) * 1000000::float8)::bigint);

COMMENT ON FUNCTION outbox.current_id_stamp IS 'Identifies this copy of outbox.job and this start of the server.';

CREATE FUNCTION outbox.has_fresh_ids(job_table regclass) RETURNS boolean
    LANGUAGE sql
    RETURN (pg_catalog.pg_sequence_last_value('outbox.job_id_stamp') = outbox.current_id_stamp(job_table)) IS TRUE;

COMMENT ON FUNCTION outbox.has_fresh_ids IS 'False if the next INSERT will advance the job id sequence.';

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
                                greatest(s.last_value, (SELECT max(j.id) FROM outbox.job j)) + 1000000))
           FROM outbox.job_id_seq s;
        PERFORM setval('outbox.job_id_stamp', outbox.current_id_stamp('outbox.job'));
    END IF;
    RAISE SQLSTATE 'OB000';
EXCEPTION WHEN SQLSTATE 'OB000' THEN
    NULL; -- setval is not rolled back.
END
$$;

COMMENT ON FUNCTION outbox.ensure_fresh_ids IS 'Advances the job id sequence if this database may have lost jobs.';

CREATE FUNCTION outbox.check_id_stamp() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF outbox.has_fresh_ids(TG_RELID) THEN
        RETURN NULL;
    END IF;
    BEGIN
        PERFORM outbox.ensure_fresh_ids();
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'outbox: could not advance job ids after a restart, restore or failover: %', SQLERRM
            USING HINT = 'The next INSERT tries again. If this warning repeats, run `relay check --schema`.';
    END;
    RETURN NULL;
END
$$;

COMMENT ON FUNCTION outbox.check_id_stamp IS 'Advances job ids at the first INSERT after a restart, restore or failover.';

CREATE TRIGGER job_check_id_stamp BEFORE INSERT ON outbox.job
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.check_id_stamp();

ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_check_id_stamp;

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

CREATE OR REPLACE FUNCTION outbox.advance_ids(past bigint, OUT from_id bigint, OUT to_id bigint, OUT ahead boolean)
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

CREATE OR REPLACE FUNCTION outbox.reserve_ids(OUT first_id bigint, OUT last_id bigint)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- Some jobs may be inserted while the backfill waits for open transactions.
    jobs bigint := (SELECT least(coalesce(max(j.id) - min(j.id), 0), pg_relation_size('outbox.job_pkey') / 20) + 10000000
                      FROM outbox.job j);
BEGIN
    PERFORM pg_advisory_xact_lock(7236828794);
    PERFORM outbox.ensure_fresh_ids();
    first_id := nextval('outbox.job_id_seq') + 1000000;
    last_id := first_id + jobs;
    PERFORM setval('outbox.job_id_seq', last_id);
END
$$;

REVOKE EXECUTE ON FUNCTION
    outbox.ensure_fresh_ids, outbox.check_id_stamp, outbox.follow_loaded_id
  FROM PUBLIC;

-- A backup role that was granted the existing sequences must also be able to dump this one.
GRANT SELECT ON SEQUENCE outbox.job_id_stamp TO PUBLIC, outbox_relay;
GRANT EXECUTE ON FUNCTION outbox.current_id_stamp, outbox.has_fresh_ids TO PUBLIC, outbox_relay;
