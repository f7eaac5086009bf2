-- Lists the session's prepared statements whose names reveal how a pooler handles them. This statement is itself
-- prepared, as a test.
--
-- A pooler that tracks prepared statements renames them, so a `relay_` name means that they are not tracked and cannot
-- be used. The names that PgCat and Supavisor assign also rule out prepared statements: if the session already has the
-- statement, these poolers respond to Parse out of order, which breaks libpq's pipeline mode.
--
-- locks   none.
SELECT s.name, s.name OPERATOR(pg_catalog.~) '^relay_' AS is_own
  FROM pg_catalog.pg_prepared_statements s
 WHERE s.name OPERATOR(pg_catalog.~) '^(relay_[0-9a-f]{16}|PGCAT_[0-9]+|sv_[A-Za-z0-9+/]{43})$'
