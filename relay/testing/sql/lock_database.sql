-- Acquires the advisory lock that serializes test processes on this database. Times out after 1 second, and the caller
-- retries. A waiting statement holds a snapshot, so a longer wait could block the lock's holder: its migrations may run
-- CREATE INDEX CONCURRENTLY, which waits for all older snapshots.
--
-- locks   a transaction-level advisory lock, which works through a connection pooler. Its key is "pytest" in ASCII.
SET LOCAL lock_timeout = '1s';
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL exit_on_error = off;
SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('server_version_num')::integer >= 170000;
SELECT pg_advisory_xact_lock(123666946159476)
