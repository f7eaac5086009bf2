-- Removes the capture of a table that no longer exists, and returns whether there was one.
--
-- locks   the table's row in outbox.capture_record.
SELECT outbox.forget_capture(%(schema)s::text, %(name)s::text)
