-- Takes the locks of a migration before it runs: the tables that the setting `outbox.tables` lists, if they exist.
-- It passes over a sequence or a type in that list, which LOCK cannot take.
-- Only those in `outbox.exclusive_tables` are closed to readers: a claim reads outbox.destination while it waits for
-- outbox.job, so a needless exclusive lock on both would never be granted beside a busy replica.
--
-- A migration that takes its locks one by one deadlocks with producers and claims. And while it has outbox.destination
-- but not outbox.job, producers reach the routing, whose wait ends in an unrouted job. So outbox.job comes first: once
-- it is locked, no producer is inside the schema.
--
-- Every producer waits behind a request for that lock. So a try is short, and ends before any session looks for a
-- deadlock (deadlock_timeout, 1 s). A failed try releases its locks, and the pause after it lets producers catch up.
-- The tries end after lock_timeout in all, or after a minute if there is none.
--
-- locks   first SHARE UPDATE EXCLUSIVE, which no producer and no replica waits for. Autovacuum gives way only to a
--         request that has waited for deadlock_timeout, so it would outlast every short try. Then SHARE ROW
--         EXCLUSIVE or ACCESS EXCLUSIVE: 400 ms for the first table, and 250 ms for all others together. The rest of
--         the transaction waits 250 ms.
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
