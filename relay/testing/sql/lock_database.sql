-- Waits until no other test process uses this database. It waits a second at most, since a waiting statement has a
-- snapshot, and the other process may run a migration whose CREATE INDEX CONCURRENTLY waits for every snapshot.
--
-- locks   an advisory lock of the transaction, which works through a pooler. Its number is "pytest" in ASCII.
SET LOCAL lock_timeout = '1s';
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL exit_on_error = off;
SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('server_version_num')::integer >= 170000;
SELECT pg_advisory_xact_lock(123666946159476)
