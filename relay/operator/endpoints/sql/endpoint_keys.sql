-- How many endpoints are encrypted with each key. It reads all endpoints, so only `relay check` runs it.
--
-- locks   none.
-- index   endpoint_pkey, all of it.
-- order   key.
SELECT e.key_id, count(*) AS endpoints FROM outbox.endpoint e WHERE e.key_id IS NOT NULL GROUP BY e.key_id ORDER BY e.key_id
