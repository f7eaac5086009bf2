-- Sets the timeouts for the `databases.listed` query, overriding the role's own. The settings are local to the
-- transaction, because behind a connection pooler the session is shared.
--
-- locks   none.
SELECT pg_catalog.set_config('statement_timeout', %(timeout)s, true),
       pg_catalog.set_config('idle_in_transaction_session_timeout', %(timeout)s, true),
       CASE WHEN pg_catalog.current_setting('server_version_num')::integer OPERATOR(pg_catalog.>=) 170000
            THEN pg_catalog.set_config('transaction_timeout', '0', true) END
