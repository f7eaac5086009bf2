-- Creates or changes a query capture, or restores its triggers.
--
-- locks   those that query_capture_begin.sql and capture_lock.sql have taken.
SELECT FROM outbox.capture_query(%(name)s::text, %(definition)s::jsonb)
