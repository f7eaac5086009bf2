-- Checks that `actor` and `why` can be stored in the audit log. Like operation.sql, it fails if they contain a
-- character outside the database's encoding.
--
-- locks   none.
SELECT num_nonnulls(%(actor)s::text, %(why)s::text) AS texts
