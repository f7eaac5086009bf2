-- Applies the relay's settings, overriding the role's defaults. They last for the session, or if `local` is true, for
-- one transaction, which also works behind a pooler in transaction mode.
--
-- The default isolation level applies to statements that run without BEGIN. The relay's BEGIN sets the level
-- explicitly.
--
-- Generic plans are forced, because every statement is prepared and has one good plan. By default, PostgreSQL would
-- replan almost every claim and settle statement, because array lengths change the estimated cost. Planning takes
-- longer than executing these statements.
--
-- Only index scans are allowed. A plan that was cached while the table was empty stays in use after the table grows, so
-- with a sequential scan, every claim would read the whole table. A bitmap scan reads all matching index entries before
-- it returns the first row, regardless of LIMIT. JIT compilation costs more than any of the relay's statements. No
-- statement relies on the search_path, so it contains only pg_catalog.
--
-- On PostgreSQL 17 and later, transaction_timeout ends the transaction of an unresponsive client and releases its row
-- locks. Neither statement_timeout nor idle_in_transaction_session_timeout applies between two messages of a pipeline,
-- so the rows would otherwise stay locked until TCP keepalive detects the dead client, typically after two hours. The
-- timeout is set to 0 first, because only that resets a timer that the role's default has already started.
-- idle_session_timeout is disabled, because the pool closes idle sessions itself.
--
-- array_nulls = on makes NULL in an array literal a null value. exit_on_error = off keeps a lock timeout from ending
-- the session. All names are schema-qualified, because the role's search_path applies until this statement has run.
SELECT pg_catalog.set_config('default_transaction_isolation', 'read committed', %(local)s),
       pg_catalog.set_config('default_transaction_read_only', 'off', %(local)s),
       pg_catalog.set_config('default_transaction_deferrable', 'off', %(local)s),
       pg_catalog.set_config('lock_timeout', %(lock_timeout)s, %(local)s),
       pg_catalog.set_config('statement_timeout', %(statement_timeout)s, %(local)s),
       pg_catalog.set_config('idle_in_transaction_session_timeout', %(statement_timeout)s, %(local)s),
       CASE WHEN pg_catalog.current_setting('server_version_num')::integer OPERATOR(pg_catalog.>=) 170000
            THEN CASE WHEN pg_catalog.set_config('transaction_timeout', '0', %(local)s) IS NOT NULL
                      THEN pg_catalog.set_config('transaction_timeout', %(transaction_timeout)s, %(local)s) END END,
       pg_catalog.set_config('idle_session_timeout', '0', %(local)s),
       pg_catalog.set_config('synchronous_commit', 'on', %(local)s),
       pg_catalog.set_config('plan_cache_mode', 'force_generic_plan', %(local)s),
       pg_catalog.set_config('jit', 'off', %(local)s),
       pg_catalog.set_config('enable_indexscan', 'on', %(local)s),
       pg_catalog.set_config('enable_nestloop', 'on', %(local)s),
       pg_catalog.set_config('enable_seqscan', 'off', %(local)s),
       pg_catalog.set_config('enable_bitmapscan', 'off', %(local)s),
       pg_catalog.set_config('array_nulls', 'on', %(local)s),
       pg_catalog.set_config('exit_on_error', 'off', %(local)s),
       pg_catalog.set_config('search_path', 'pg_catalog', %(local)s)
