-- Runs at the start of each JobStore transaction. lock_timeout keeps an application's lock from hanging the test. Test
-- tables have no useful statistics, so sequential and bitmap scans are disabled to force the intended indexes. That
-- inflates the cost of statements without an index, so JIT is disabled too. The remaining settings override any
-- defaults that are set for the role.
--
-- locks   none.
SET LOCAL lock_timeout = '1s';
SET LOCAL enable_seqscan = off;
SET LOCAL enable_bitmapscan = off;
SET LOCAL jit = off;
SET LOCAL DateStyle = ISO;
SET LOCAL array_nulls = on;
SET LOCAL exit_on_error = off;
SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('server_version_num')::integer >= 170000
