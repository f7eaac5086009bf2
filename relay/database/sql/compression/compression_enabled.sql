-- Returns whether PostgreSQL compresses new large payloads, the algorithm that this session would use, and whether the
-- table has the other settings of compression_enable.sql.
--
-- locks   none; it reads only the catalog.
SELECT bool_and(a.attstorage IN ('x', 'm')) AS is_enabled,
       current_setting('default_toast_compression') AS algorithm,
       EXISTS (SELECT
                 FROM pg_class c, pg_options_to_table(c.reloptions) o
                WHERE c.oid = 'outbox.job'::regclass AND o.option_name = 'toast_tuple_target')
       AND EXISTS (SELECT
                     FROM pg_attribute k
                    WHERE k.attrelid = 'outbox.job'::regclass AND k.attname = 'entity_key'
                      AND k.attstorage = 'm') AS is_tuned
  FROM pg_attribute a
 WHERE a.attrelid = 'outbox.job'::regclass AND a.attname IN ('payload', 'body')
