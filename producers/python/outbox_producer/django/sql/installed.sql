-- Returns a row if the outbox schema is installed, in any version.
--
-- locks   none: reads only the catalog, and needs no privilege.
SELECT c.relname
  FROM pg_catalog.pg_class c
  JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = 'outbox' AND c.relname = 'migration'
