-- Cancels a query capture's unfinished snapshot, and returns whether there was one.
--
-- locks   the snapshot's row in outbox.capture_scan.
SELECT outbox.cancel_capture_snapshot(%(name)s, %(destination)s::text) AS aborted
