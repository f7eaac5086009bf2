-- Runs before 0052_corrections. The column `unsealed` holds endpoint changes that were made in SQL and that no replica
-- has validated and encrypted yet. After that migration, replicas validate a filter only if `unsealed` has the key
-- "filter". Changes that are already pending may have set the filter too, so this statement adds the key to them.
--
-- locks   the updated rows.
-- index   none: outbox.endpoint is scanned once.
UPDATE outbox.endpoint e
   SET unsealed = e.unsealed || '{"filter": true}'
 WHERE e.unsealed IS NOT NULL AND e.filter IS NOT NULL
