-- The session's prepared statements that have a name which the relay gives. This one is prepared itself, so there is one,
-- unless a pooler manages prepared statements: such a pooler gives them names of its own.
--
-- locks   none.
SELECT s.name FROM pg_catalog.pg_prepared_statements s WHERE s.name OPERATOR(pg_catalog.~) '^relay_[0-9a-f]{16}$'
