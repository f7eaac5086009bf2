-- Prepares a change to a query capture; see outbox.begin_query_change.
--
-- locks   an advisory lock, then the capture's row in outbox.query_capture.
SELECT FROM outbox.begin_query_change(%(name)s::text)
