-- Removes a query capture.
--
-- locks   the capture's row in outbox.query_capture. query_trigger_drop.sql has dropped the triggers already.
SELECT FROM outbox.stop_query_capture(%(name)s::text)
