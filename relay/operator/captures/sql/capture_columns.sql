-- The columns of each captured table.
--
--   kind     see json_kind.sql
--   labels   the values of an enum
--   sources  the columns that a generated column is computed from. PostgreSQL 14 records these dependencies for the
--            column itself, and later versions for its expression.
--
-- locks   none on the captured tables; it reads only the catalog.
-- order   each table's columns are in the order of its definition.
SELECT c.tbl::text AS "table", a.attname::text AS name, NOT a.attnotnull AS is_nullable,
       \ir json_kind.sql AS kind,
       ARRAY(SELECT e.enumlabel::text FROM pg_enum e WHERE e.enumtypid = t.oid ORDER BY e.enumsortorder) AS labels,
       ARRAY(SELECT s.attname::text
               FROM pg_attrdef x
               JOIN pg_depend d ON (d.classid, d.objid, d.objsubid) IN (('pg_attrdef'::regclass, x.oid, 0),
                                                                        ('pg_class'::regclass, x.adrelid, x.adnum))
               JOIN pg_attribute s ON s.attrelid = d.refobjid AND s.attnum = d.refobjsubid
              WHERE a.attgenerated <> '' AND x.adrelid = a.attrelid AND x.adnum = a.attnum
                AND d.refclassid = 'pg_class'::regclass AND s.attrelid = a.attrelid AND s.attnum <> a.attnum
       ) AS sources
  FROM outbox.captures() c
  JOIN pg_attribute a ON a.attrelid = c.tbl AND a.attnum > 0 AND NOT a.attisdropped
  JOIN pg_type t ON t.oid = a.atttypid
 ORDER BY a.attrelid, a.attnum
