-- Returns what planning needs to know about each named table, with a null `id` if there is no such table.
--
-- `similar` is a table that the user may have meant, because its name differs only in case or schema. `replaces` is the
-- captured table whose place this one has taken. `is_renamed` is true if the table was captured under another name.
-- `indexed` has the first column of each index. `is_other_kind` is true if a view, for example, has the name.
--
-- locks   none: reads the catalog only, and needs no privilege on the tables or their schemas.
-- order   none.
WITH captured AS MATERIALIZED (
    SELECT o.tbl, outbox.capture_successor(o.tbl) AS successor FROM outbox.captures() o
)
SELECT w.schema_name, w.table_name, c.oid AS id, pg_get_userbyid(c.relowner)::text AS owner,
       pg_has_role(c.relowner, 'USAGE') IS TRUE AS is_owned,
       ARRAY(SELECT a.attname::text FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped)
           AS columns,
       ARRAY(SELECT a.attname::text
               FROM pg_index i
               JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
              WHERE i.indrelid = c.oid AND i.indisvalid) AS indexed,
       c.oid IS NULL AND EXISTS (SELECT FROM pg_class o WHERE o.relnamespace = n.oid AND o.relname = w.table_name::name)
           AS is_other_kind,
       outbox.capture_key(c.oid) AS key,
       (SELECT count(*) = 3
          FROM pg_trigger t
         WHERE t.tgrelid = c.oid
           AND t.tgname IN ('outbox_capture_insert', 'outbox_capture_update', 'outbox_capture_delete')) AS has_triggers,
       (outbox.capture_definition(c.oid) -> 'source' <> jsonb_build_array(w.schema_name, w.table_name)) IS TRUE
           AS is_renamed,
       CASE WHEN c.oid IS NOT NULL AND outbox.capture_definition(c.oid) IS NULL THEN
           (SELECT min(o.tbl::text) FROM captured o WHERE o.successor = c.oid)
       END AS replaces,
       CASE WHEN c.oid IS NULL THEN
           (SELECT min(o.oid::regclass::text)
              FROM pg_class o
             WHERE lower(o.relname) = lower(w.table_name) AND o.relkind IN ('r', 'p') AND o.relpersistence <> 't'
               AND o.relnamespace NOT IN ('outbox'::regnamespace, 'pg_catalog'::regnamespace))
       END AS similar
  FROM unnest(%(schemas)s::text[], %(names)s::text[]) AS w (schema_name, table_name)
  LEFT JOIN pg_namespace n ON n.nspname = w.schema_name::name
  LEFT JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.table_name::name AND c.relkind IN ('r', 'p')
