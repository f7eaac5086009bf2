-- Returns the query captures whose latest refresh or scan failed with an error that retrying will not fix. The SQLSTATE
-- classes of connection errors, deadlocks, exhausted resources, timeouts and I/O errors are temporary, as is a lock
-- timeout. An error from before the application's latest migration may be outdated, so it waits for the next batch.
--
-- locks   none.
-- index   outbox.query_capture and outbox.capture_scan are scanned.
-- order   name.
SELECT f.name, left(min(f.error), 500) AS error
  FROM (SELECT c.name, c.error, c.error_state FROM outbox.query_capture c
         UNION ALL
        SELECT s.capture, s.error, s.error_state FROM outbox.capture_scan s) f
  JOIN outbox.query_capture q ON q.name = f.name AND q.removed_at IS NULL
 WHERE f.error IS NOT NULL AND left(f.error_state, 2) NOT IN ('08', '40', '53', '57', '58') AND f.error_state <> '55P03'
   AND f.name NOT IN (SELECT m.name FROM outbox.migrated_captures() m)
 GROUP BY f.name
 ORDER BY f.name
