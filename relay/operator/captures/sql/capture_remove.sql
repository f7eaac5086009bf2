-- Stops capturing a table. Returns whether the table was captured.
--
-- locks   ACCESS EXCLUSIVE on the table.
SELECT outbox.stop_capture(%(id)s::oid)
