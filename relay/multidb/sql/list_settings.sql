-- Limits the query that lists databases, for its transaction only: behind a pooler, the session is shared.
-- The limit replaces the role's timeouts.
--
-- locks   none.
SELECT pg_catalog.set_config('statement_timeout', %(timeout)s, true),
       pg_catalog.set_config('idle_in_transaction_session_timeout', %(timeout)s, true),
       CASE WHEN pg_catalog.current_setting('server_version_num')::integer OPERATOR(pg_catalog.>=) 170000
            THEN pg_catalog.set_config('transaction_timeout', '0', true) END
