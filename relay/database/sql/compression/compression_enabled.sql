-- Returns whether PostgreSQL compresses new large payloads, and the algorithm that this session would use.
--
-- locks   none; it reads only the catalog.
SELECT bool_and(a.attstorage IN ('x', 'm')) AS is_enabled,
       current_setting('default_toast_compression') AS algorithm
  FROM pg_attribute a
 WHERE a.attrelid = 'outbox.job'::regclass AND a.attname IN ('payload', 'body')
