-- Disables idle_session_timeout for a session that only listens for notifications. Does nothing behind a pooler, where
-- the session may be shared. A pooler is detected because `pid`, as reported to the client, is not the real backend
-- pid.
--
-- locks   none.
SELECT pg_catalog.set_config('idle_session_timeout', '0', false)
 WHERE pg_catalog.pg_backend_pid() OPERATOR(pg_catalog.=) %(pid)s
