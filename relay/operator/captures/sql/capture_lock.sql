-- Locks the tables that capture_lock_target.sql named, so that their captures cannot change until the transaction ends.
-- All attempts together take at most lock_timeout.
--
-- No order of the tables suits every application, so a cycle of waits can form. PostgreSQL looks for a cycle once per
-- wait, after deadlock_timeout, and aborts the session that looks. While this block holds a table, it therefore stops
-- waiting well before any session would look. It then releases everything, and starts again with the table that was
-- busy. The first wait of an attempt holds nothing, so it can last long enough to cancel autovacuum.
--
-- locks   the locks that creating (SHARE ROW EXCLUSIVE) or dropping (ACCESS EXCLUSIVE) triggers takes next. Upgrading a
--         weaker lock could deadlock with a transaction that reads a table and then writes to it.
DO $$
DECLARE
    deadlock_timeout CONSTANT interval := current_setting('deadlock_timeout');
    deadline CONSTANT timestamptz := clock_timestamp() + current_setting('lock_timeout')::interval;
    statements text[] := current_setting('outbox.lock_statements');
    statement text;
    wait interval;
    wait_ms integer;
BEGIN
    LOOP
        BEGIN
            FOREACH statement IN ARRAY statements LOOP
                wait := deadline - clock_timestamp();
                IF statement <> statements[1] THEN
                    -- A random share, because a cycle wastes the whole wait, but a slow transaction needs a long one.
                    SELECT least(wait, (least(min(l.waitstart), clock_timestamp()) + deadlock_timeout / 2
                                        - clock_timestamp()) * power(random(), 2))
                      INTO wait
                      FROM pg_locks l
                     WHERE l.waitstart > clock_timestamp() - 2 * deadlock_timeout;
                END IF;
                wait_ms := 1000 * extract(epoch FROM wait);
                PERFORM set_config('lock_timeout', greatest(wait_ms, 1)::text, true);
                EXECUTE concat(statement, CASE WHEN wait_ms < 1 THEN ' NOWAIT' END);
            END LOOP;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF clock_timestamp() + interval '10 ms' >= deadline THEN
                RAISE;
            END IF;
            statements := statement || array_remove(statements, statement);
        END;
    END LOOP;
    -- The rest of the transaction holds the tables too, and may wait for another deployment.
    PERFORM set_config('lock_timeout', least(ceil(250 * extract(epoch FROM deadlock_timeout)), 250)::text, true);
END
$$
