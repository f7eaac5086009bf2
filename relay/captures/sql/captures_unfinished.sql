-- Returns whether a query capture has a change or a scan that may still insert jobs.
--
-- locks   none.
-- index   capture_note_age from its start. outbox.query_capture and outbox.capture_scan are scanned.
SELECT EXISTS (SELECT
                 FROM outbox.query_capture c
                CROSS JOIN LATERAL (SELECT FROM outbox.capture_note n WHERE n.capture = c.name LIMIT 1) n
                WHERE c.removed_at IS NULL)
    OR EXISTS (SELECT FROM outbox.query_capture c WHERE c.retry_at IS NOT NULL AND c.removed_at IS NULL)
    OR EXISTS (SELECT FROM outbox.capture_scan s WHERE s.finished_at IS NULL)
