-- Lists every object in schema outbox whose name could collide with a migration. Returns its kind, its name, its parent
-- table, and a RENAME statement that lacks only the new name. Tables, indexes, sequences and types share one namespace,
-- so all have the kind 'relation'.
--
-- locks   none: reads the catalog only, and needs no privilege.
-- order   kind, name.
WITH relation AS (
    SELECT c.oid, c.relname::text AS name, c.relkind FROM pg_class c WHERE c.relnamespace = to_regnamespace('outbox')
)
SELECT 'relation' AS kind, r.name, NULL::text AS part_of,
       format('ALTER %s outbox.%I RENAME TO',
              CASE r.relkind WHEN 'i' THEN 'INDEX' WHEN 'I' THEN 'INDEX' WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW'
                             WHEN 'm' THEN 'MATERIALIZED VIEW' WHEN 'c' THEN 'TYPE' ELSE 'TABLE' END, r.name) AS renaming
  FROM relation r
 UNION ALL
SELECT 'relation', y.typname, NULL, format('ALTER TYPE outbox.%I RENAME TO', y.typname)
  FROM pg_type y
 WHERE y.typnamespace = to_regnamespace('outbox') AND y.typrelid = 0 AND y.typelem = 0
 UNION ALL
SELECT 'function', p.oid::regprocedure::text, NULL, format('ALTER ROUTINE %s RENAME TO', p.oid::regprocedure)
  FROM pg_proc p
 WHERE p.pronamespace = to_regnamespace('outbox')
 UNION ALL
SELECT 'column', r.name || '.' || a.attname, r.name, format('ALTER TABLE outbox.%I RENAME COLUMN %I TO', r.name, a.attname)
  FROM relation r
  JOIN pg_attribute a ON a.attrelid = r.oid
 WHERE r.relkind = 'r' AND a.attnum > 0 AND NOT a.attisdropped
 UNION ALL
-- Only check and foreign key constraints are listed. The others are named after their index, or by PostgreSQL.
SELECT 'constraint', r.name || '.' || k.conname, r.name,
       format('ALTER TABLE outbox.%I RENAME CONSTRAINT %I TO', r.name, k.conname)
  FROM relation r
  JOIN pg_constraint k ON k.conrelid = r.oid
 WHERE k.contype IN ('c', 'f')
 UNION ALL
SELECT 'trigger', r.name || '.' || t.tgname, r.name, format('ALTER TRIGGER %I ON outbox.%I RENAME TO', t.tgname, r.name)
  FROM relation r
  JOIN pg_trigger t ON t.tgrelid = r.oid
 WHERE NOT t.tgisinternal
 ORDER BY kind, name
