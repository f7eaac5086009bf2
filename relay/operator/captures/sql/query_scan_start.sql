-- Starts a comparison or snapshot of a query capture. Returns false if an unfinished snapshot continues instead.
--
-- locks   the capture's row, so it waits for a running batch.
SELECT outbox.start_capture_scan(%(name)s, %(kind)s, %(destination)s::text, %(to_all)s, %(backlog)s::integer) AS is_new
