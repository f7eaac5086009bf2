-- Applies the settings for a migration. They last for the session, or if `local` is true, for one transaction, which
-- also works behind a pooler. The first result column is the backend pid.
--
-- These settings make statements behave, and definitions print, the same regardless of the role's defaults. A lock
-- timeout raises an error without ending the session. All other timeouts are disabled, so that they cannot end a long
-- migration or the idle session that holds the migration lock. Older PostgreSQL versions lack some of these timeouts.
-- pg_settings is not used to find them, because it computes every setting, and this runs in every transaction.
SELECT pg_catalog.pg_backend_pid(),
       pg_catalog.set_config('search_path', 'pg_catalog', %(local)s),
       pg_catalog.set_config('standard_conforming_strings', 'on', %(local)s),
       pg_catalog.set_config('quote_all_identifiers', 'off', %(local)s),
       pg_catalog.set_config('bytea_output', 'hex', %(local)s),
       pg_catalog.set_config('DateStyle', 'ISO', %(local)s),
       pg_catalog.set_config('default_transaction_read_only', 'off', %(local)s),
       pg_catalog.set_config('default_transaction_isolation', 'read committed', %(local)s),
       pg_catalog.set_config('client_min_messages', 'warning', %(local)s),
       pg_catalog.set_config('exit_on_error', 'off', %(local)s),
       pg_catalog.set_config('lock_timeout', %(lock_timeout)s, %(local)s),
       ARRAY(SELECT pg_catalog.set_config(s.name, '0', %(local)s)
               FROM pg_catalog.unnest('{statement_timeout,transaction_timeout,idle_session_timeout,
                                        idle_in_transaction_session_timeout}'::pg_catalog.text[]) AS s (name)
              WHERE pg_catalog.current_setting(s.name, true) IS NOT NULL)
