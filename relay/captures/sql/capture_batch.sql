-- Runs one batch of a query capture's notes, or of one of its scans. schema/query_refresh.sql explains the result.
--
-- locks   the capture's row, without waiting; ACCESS SHARE on the application's tables during each read.
-- index   capture_note_age; capture_document_pkey; the application's indexes.
SELECT r.outcome, r.jobs FROM outbox.refresh_capture(%(name)s) r WHERE NOT %(is_scan)s::boolean
 UNION ALL
SELECT s.outcome, s.jobs FROM outbox.scan_capture(%(name)s) s WHERE %(is_scan)s::boolean
