-- Fails as operation.sql would, if the database's encoding lacks a character of `actor` or `why`.
--
-- locks   none.
SELECT num_nonnulls(%(actor)s::text, %(why)s::text) AS texts
