-- Stores a query capture, and creates the triggers of the source `target`.
--
-- locks   those that query_capture_begin.sql and capture_lock.sql have taken.
SELECT FROM outbox.capture_query(%(name)s::text, %(definition)s::jsonb, %(target)s::text)
