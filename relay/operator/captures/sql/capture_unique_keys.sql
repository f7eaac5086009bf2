-- The key columns of each unique index on a captured table. An index with expressions is omitted.
--
-- locks   none on the captured tables; it reads only the catalog.
-- order   none.
SELECT c.tbl::text AS "table",
       ARRAY(SELECT a.attname::text
               FROM pg_attribute a
              WHERE a.attrelid = c.tbl AND a.attnum = ANY ((i.indkey::int2[])[:i.indnkeyatts - 1])) AS columns
  FROM outbox.captures() c
  JOIN pg_index i ON i.indrelid = c.tbl AND i.indisunique AND i.indexprs IS NULL
