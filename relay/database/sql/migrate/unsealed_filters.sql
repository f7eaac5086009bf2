-- Runs before 0052_corrections. From then on, `unsealed` says whether a change has set the filter, and a replica checks
-- only the values that it names. An earlier change that no replica has sealed yet may have set the filter too.
--
-- locks   those rows.
-- index   none: outbox.endpoint is scanned once.
UPDATE outbox.endpoint e
   SET unsealed = e.unsealed || '{"filter": true}'
 WHERE e.unsealed IS NOT NULL AND e.filter IS NOT NULL
