-- Returns the names in `roles` for which no role exists.
--
-- locks   none.
-- order   by name.
SELECT w.name FROM unnest(%(roles)s::text[]) AS w (name) WHERE to_regrole(w.name) IS NULL ORDER BY w.name
