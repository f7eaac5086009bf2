-- Empties the tables of schema outbox, and restarts its sequences.
--
-- TRUNCATE creates new files for a table and each of its indexes, so it is applied only to the tables that have pages
-- or a row count from ANALYZE. All tables are locked first, because a session of the previous test may still write.
DO $$
DECLARE
    tables oid[] := ARRAY(
        SELECT oid FROM pg_class
         WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' AND relname <> 'migration'
         ORDER BY oid
    );
    used text;
BEGIN
    -- If an earlier test left a transaction open, fail with an error instead of hanging.
    SET LOCAL lock_timeout = '60s';
    EXECUTE 'LOCK TABLE ' || array_to_string(tables::regclass[], ', ');
    SELECT string_agg(oid::regclass::text, ', ') INTO used
      FROM pg_class
     WHERE oid = ANY (tables) AND (pg_relation_size(oid) > 0 OR reltuples >= 0);
    IF used IS NOT NULL THEN
        EXECUTE 'TRUNCATE ' || used || ' CASCADE';
    END IF;
    PERFORM setval(seqrelid, seqstart, false)
       FROM pg_sequence JOIN pg_class ON oid = seqrelid
      WHERE relnamespace = 'outbox'::regnamespace;
    PERFORM setval('outbox.idle', 0);
    -- Unlike in a new outbox, job ids start at 1, so that tests can refer to them.
    PERFORM setval('outbox.job_id_stamp', outbox.current_id_stamp('outbox.job'));
    -- A test may have created these optional indexes.
    DROP INDEX IF EXISTS outbox.job_tenant, outbox.job_endpoint_due;
    -- A test may have dropped these.
    CREATE INDEX IF NOT EXISTS job_entity ON outbox.job (entity_key, id)
     WHERE status IN ('done', 'discarded') AND entity_key IS NOT NULL;
    CREATE INDEX IF NOT EXISTS job_dead_entity ON outbox.job (entity_key, destination, id)
     WHERE status = 'dead' AND entity_key <> '';
END $$;
