-- Limits the query that lists databases, for its transaction only: behind a pooler, the session is shared.
--
-- locks   none.
SELECT pg_catalog.set_config('statement_timeout', %(timeout)s, true)
