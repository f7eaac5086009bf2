-- Keeps the role's idle_session_timeout from ending a session that only waits. It changes nothing behind a pooler, which
-- gives its clients another process id, and may lend the session to others.
--
-- locks   none.
SELECT pg_catalog.set_config('idle_session_timeout', '0', false)
 WHERE pg_catalog.pg_backend_pid() OPERATOR(pg_catalog.=) %(pid)s
