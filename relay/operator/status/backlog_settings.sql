-- Tunes the current transaction for backlog_count.sql or traffic_largest.sql, which read many rows.
--
-- Parallel workers are disabled, so that a statement's duration reflects its total cost to the database. Sorts are
-- disabled because hashing takes a third less time. A null `timeout` keeps the session's statement_timeout.
--
-- locks   none.
SELECT now(), set_config('enable_bitmapscan', 'on', true) AS bitmaps, set_config('work_mem', '32MB', true) AS memory,
       set_config('max_parallel_workers_per_gather', '0', true) AS workers,
       set_config('enable_sort', 'off', true) AS sorts,
       set_config('statement_timeout', coalesce(%(timeout)s::text, current_setting('statement_timeout')), true)
       AS timeout
