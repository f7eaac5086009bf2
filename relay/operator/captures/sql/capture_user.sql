-- Returns the connected user's capture privileges, or no row if the outbox schema is missing or too old. A table's
-- owner cannot read outbox.migration, so the existence of outbox.capture_records serves as the version check.
--
-- locks   none: reads the catalog only, and needs no privilege.
SELECT quote_ident(current_user) AS name,
       has_table_privilege(c.oid, 'SELECT') AS may_read,
       EXISTS (SELECT
                 FROM pg_proc p
                WHERE p.pronamespace = n.oid AND p.proname = 'snapshot_step'
                  AND has_function_privilege(p.oid, 'EXECUTE')
       ) AS may_capture
  FROM pg_namespace n
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = 'snapshot'
 WHERE n.nspname = 'outbox'
   AND EXISTS (SELECT FROM pg_proc p WHERE p.pronamespace = n.oid AND p.proname = 'capture_records')
