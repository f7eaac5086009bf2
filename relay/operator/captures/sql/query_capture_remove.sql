-- Removes a query capture.
--
-- locks   those that query_capture_begin.sql and capture_lock.sql have taken.
SELECT FROM outbox.stop_query_capture(%(name)s::text)
