-- Advances job ids automatically after a restore or failover. schema/ids.sql explains how.
--
-- why:          a receiver that drops older events ignores jobs with reused ids, and nobody can run a command between an
--               automatic failover and the next INSERT
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, briefly
-- old replicas: may run
-- transaction:  one

CREATE SEQUENCE outbox.job_id_stamp MINVALUE -9223372036854775808 START 0;

COMMENT ON SEQUENCE outbox.job_id_stamp IS 'The value of outbox.current_id_stamp() when job ids were last known to be safe.';

CREATE FUNCTION outbox.current_id_stamp() RETURNS bigint
    LANGUAGE sql STABLE
    RETURN pg_catalog.hashtextextended(
        pg_catalog.pg_relation_filepath('outbox.job'),
        (pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()) * 1000000)::bigint);

COMMENT ON FUNCTION outbox.current_id_stamp IS 'Identifies this copy of outbox.job and this start of the server.';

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

CREATE OR REPLACE FUNCTION outbox.advance_ids(past bigint, OUT from_id bigint, OUT to_id bigint, OUT ahead boolean)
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

CREATE TRIGGER job_check_id_stamp BEFORE INSERT ON outbox.job
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.check_id_stamp();

ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_check_id_stamp;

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
    outbox.current_id_stamp, outbox.advance_sequences, outbox.ensure_fresh_ids, outbox.check_id_stamp,
    outbox.clear_id_stamp
  FROM PUBLIC;

-- A backup role that was granted the existing sequences must also be able to dump this one.
GRANT SELECT ON SEQUENCE outbox.job_id_stamp TO PUBLIC;
