-- Removes the capture of a table. Returns whether it had one.
--
-- locks   ACCESS EXCLUSIVE on the table.
SELECT outbox.stop_capture(%(id)s::oid)
