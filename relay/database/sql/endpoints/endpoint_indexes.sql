-- Returns the names of the endpoint indexes on outbox.job that exist and are valid.
--
-- locks   none: reads the catalog only.
SELECT c.relname::text
  FROM pg_index i
  JOIN pg_class c ON c.oid = i.indexrelid
 WHERE i.indrelid = to_regclass('outbox.job') AND i.indisvalid AND c.relname IN ('job_tenant', 'job_endpoint_due')
