-- Resolves a table name using the user's default search_path. That search_path stays in effect until the transaction
-- ends, so every name in this statement is schema-qualified.
--
-- locks   none.
SELECT s.path, pg_catalog.to_regclass(%(name)s::pg_catalog.text)::pg_catalog.oid AS id
  FROM (SELECT pg_catalog.set_config('search_path', g.reset_val, true) AS path
          FROM pg_catalog.pg_settings g
         WHERE g.name OPERATOR(pg_catalog.=) 'search_path'
        OFFSET 0) s
