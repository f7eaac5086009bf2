-- Returns the result of query_parse.sql, with the relations and functions that the query may use: those in its parse
-- tree, and recursively those in views and SQL-standard function bodies, and the tables' children. The fields are
-- described in relay/captures/query_validation.py.
--
-- locks   none: reads the catalog only.
-- order   none.
WITH RECURSIVE parsed (result) AS (
    SELECT current_setting('outbox.parsed_query')::jsonb
), used (is_relation, id, tree) AS (
    SELECT NULL::boolean, 0::oid, p.result ->> 'tree' COLLATE "C" FROM parsed p
     UNION
    SELECT x.is_relation, x.id,
           CASE WHEN x.is_relation
                THEN (SELECT r.ev_action::text FROM pg_rewrite r WHERE r.ev_class = x.id AND r.ev_type = '1')
                ELSE (SELECT f.prosqlbody::text FROM pg_proc f WHERE f.oid = x.id) END
      FROM used u,
           LATERAL (SELECT m[1] = 'relid', m[2]::oid
                      FROM regexp_matches(u.tree, ' :(relid|funcid|opfuncid|aggfnoid|winfnoid|tsmhandler) ([0-9]+)', 'g') m
                     UNION
                    SELECT true, i.inhrelid FROM pg_inherits i WHERE u.is_relation AND i.inhparent = u.id
           ) AS x (is_relation, id)
)
SELECT p.result::text AS parsed,
       (SELECT coalesce(json_agg(r), '[]')::text
          FROM (SELECT c.oid::bigint AS id, n.nspname AS schema, c.relname AS name, c.relkind AS kind, u.tree,
                       ARRAY(WITH RECURSIVE ancestor (id) AS (
                                 SELECT c.oid UNION SELECT i.inhparent FROM ancestor a JOIN pg_inherits i ON i.inhrelid = a.id)
                             SELECT ARRAY[an.nspname, ac.relname]
                               FROM ancestor a
                               JOIN pg_class ac ON ac.oid = a.id AND ac.oid <> c.oid
                               JOIN pg_namespace an ON an.oid = ac.relnamespace) AS ancestors,
                       ARRAY(SELECT i.inhrelid::bigint FROM pg_inherits i WHERE i.inhparent = c.oid) AS children,
                       (SELECT coalesce(json_object_agg(a.attname, a.attnum), '{}')
                          FROM pg_attribute a
                         WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) AS positions
                  FROM used u
                  JOIN pg_class c ON c.oid = u.id AND u.is_relation
                  JOIN pg_namespace n ON n.oid = c.relnamespace) r) AS relations,
       (SELECT coalesce(json_agg(r), '[]')::text
          FROM (SELECT f.oid::bigint AS id, f.oid::regprocedure::text AS name, f.provolatile AS volatility, u.tree,
                       f.pronamespace = 'pg_catalog'::regnamespace OR l.lanname IN ('c', 'internal') AS is_native
                  FROM used u
                  JOIN pg_proc f ON f.oid = u.id AND NOT u.is_relation
                  JOIN pg_language l ON l.oid = f.prolang) r) AS functions
  FROM parsed p
