-- Returns why a query capture's latest refresh or scan failed.
--
-- locks   none.
-- index   query_capture_pkey, capture_scan_pkey.
SELECT CASE WHEN %(is_scan)s::boolean
            THEN (SELECT min(s.error) FROM outbox.capture_scan s WHERE s.capture = %(name)s)
            ELSE (SELECT c.error FROM outbox.query_capture c WHERE c.name = %(name)s)
       END AS error
