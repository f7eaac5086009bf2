-- Prepares a change to a query capture; see outbox.begin_query_change.
--
-- locks   the mutex of outbox.prepare_capture, then the capture's row in outbox.query_capture.
SELECT FROM outbox.begin_query_change(%(name)s::text)
