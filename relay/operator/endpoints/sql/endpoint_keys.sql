-- Counts the endpoints encrypted with each key. This reads every endpoint, so only `relay check` runs it.
--
-- locks   none.
-- index   endpoint_pkey, full scan.
-- order   key.
SELECT e.key_id, count(*) AS endpoints
  FROM outbox.endpoint e
 WHERE e.key_id IS NOT NULL
 GROUP BY e.key_id
 ORDER BY e.key_id
