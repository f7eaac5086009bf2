-- The session's prepared statements whose names tell how a pooler treats them. This one is prepared itself.
--
-- A name that the relay gave means that no pooler manages them, since such a pooler gives names of its own. PgCat and
-- Supavisor do, but they answer a Parse out of turn if the session has the statement, which libpq cannot follow in a
-- pipeline.
--
-- locks   none.
SELECT s.name, s.name OPERATOR(pg_catalog.~) '^relay_' AS is_own
  FROM pg_catalog.pg_prepared_statements s
 WHERE s.name OPERATOR(pg_catalog.~) '^(relay_[0-9a-f]{16}|PGCAT_[0-9]+|sv_[A-Za-z0-9+/]{43})$'
