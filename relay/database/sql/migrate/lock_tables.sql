-- Locks a migration's tables before it runs. The setting `outbox.tables` lists them. Names that do not exist or are not
-- tables, such as sequences and types, are skipped. Only the tables in `outbox.exclusive_tables` are also locked
-- against reads: a claim reads outbox.destination while it waits for outbox.job, so with a busy replica, an unnecessary
-- exclusive lock on both would never be granted.
--
-- A migration that acquired its locks as it went would deadlock with producers and claims. Also, while it held
-- outbox.destination but not outbox.job, a producer's routing trigger would time out and leave the job unrouted. So
-- outbox.job is locked first, after which no producer is using any of the relay's tables.
--
-- All producers queue behind a pending lock request on outbox.job, so each attempt is short, and ends before deadlock
-- detection starts (deadlock_timeout, 1 s). A failed attempt releases its locks, and the pause that follows lets
-- producers catch up. Attempts stop after a total of lock_timeout, or after one minute if lock_timeout is not set.
--
-- locks   first SHARE UPDATE EXCLUSIVE, which blocks neither producers nor replicas. This step cancels autovacuum,
--         which yields only to a request that has waited for deadlock_timeout, and so would outlast every short
--         attempt. Then SHARE ROW EXCLUSIVE or ACCESS EXCLUSIVE, waiting 400 ms for the first table and 250 ms in total
--         for the others. The rest of the transaction has a lock timeout of 250 ms.
-- order   outbox.job, then by name.
DO $$
DECLARE
    tables regclass[] := ARRAY(
        SELECT c.oid
          FROM pg_catalog.pg_class c
         WHERE c.relnamespace = pg_catalog.to_regnamespace('outbox') AND c.relkind IN ('r', 'p')
           AND c.relname = ANY (pg_catalog.string_to_array(pg_catalog.current_setting('outbox.tables', true), ','))
         ORDER BY c.relname <> 'job', c.relname);
    exclusive regclass[] := ARRAY(
        SELECT pg_catalog.to_regclass('outbox.' || t.name)
          FROM pg_catalog.string_to_table(pg_catalog.current_setting('outbox.exclusive_tables', true), ',') AS t (name));
    patience text := coalesce(nullif(pg_catalog.current_setting('lock_timeout'), '0'), '60s');
    give_up_at timestamptz := pg_catalog.clock_timestamp() + patience::interval;
    pause_s double precision := 0.1;
    wait_until timestamptz;
    wait_ms integer;
    next_table regclass;
BEGIN
    IF pg_catalog.cardinality(tables) = 0 THEN
        RETURN;
    END IF;
    PERFORM pg_catalog.set_config('lock_timeout', patience, true);
    FOREACH next_table IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', next_table);
    END LOOP;
    LOOP
        BEGIN
            wait_until := pg_catalog.clock_timestamp() + interval '400 ms';
            FOREACH next_table IN ARRAY tables LOOP
                wait_ms := greatest(1, 1000 * extract(epoch FROM wait_until - pg_catalog.clock_timestamp()));
                PERFORM pg_catalog.set_config('lock_timeout', wait_ms::text, true);
                EXECUTE pg_catalog.format('LOCK TABLE %s IN %s EXCLUSIVE MODE', next_table,
                                          CASE WHEN next_table = ANY (exclusive) THEN 'ACCESS' ELSE 'SHARE ROW' END);
                IF next_table = tables[1] THEN
                    wait_until := pg_catalog.clock_timestamp() + interval '250 ms';
                END IF;
            END LOOP;
            PERFORM pg_catalog.set_config('lock_timeout', '250ms', true);
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF pg_catalog.clock_timestamp() + pause_s * interval '1 s' > give_up_at THEN
                RAISE lock_not_available USING
                    MESSAGE = pg_catalog.format('%s stayed in use for %s', next_table, patience),
                    HINT = 'End the transaction that uses it (pg_stat_activity), and migrate again.';
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(pause_s * (0.5 + pg_catalog.random()));
        pause_s := least(2 * pause_s, 2);
    END LOOP;
END
$$
