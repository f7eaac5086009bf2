-- Looks a name up as the user's own sessions would, and leaves their search_path set until the transaction ends. So all
-- names here have their schema.
--
-- locks   none.
SELECT s.path, pg_catalog.to_regclass(%(name)s::pg_catalog.text)::pg_catalog.oid AS id
  FROM (SELECT pg_catalog.set_config('search_path', g.reset_val, true) AS path
          FROM pg_catalog.pg_settings g
         WHERE g.name OPERATOR(pg_catalog.=) 'search_path'
        OFFSET 0) s
