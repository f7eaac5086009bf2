-- Overrides the role's search_path and timeouts for the transaction that checks the schema version, which reads only
-- the catalog and outbox.migration.
SELECT pg_catalog.set_config('search_path', 'pg_catalog', true),
       pg_catalog.set_config('lock_timeout', %(lock_timeout)s, true),
       pg_catalog.set_config('statement_timeout', %(timeout)s, true),
       pg_catalog.set_config('idle_in_transaction_session_timeout', %(timeout)s, true),
       CASE WHEN pg_catalog.current_setting('server_version_num')::integer OPERATOR(pg_catalog.>=) 170000
            THEN pg_catalog.set_config('transaction_timeout', '0', true) END
