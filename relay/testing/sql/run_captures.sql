-- Runs one batch of each query capture that has work, because the relay may take seconds to notice a new capture.
-- Returns each batch's outcome; see outbox.refresh_capture.
--
-- locks   the locks taken by outbox.refresh_capture and outbox.scan_capture.
-- index   capture_note_age.
SELECT CASE WHEN w.is_scan THEN (outbox.scan_capture(w.name)).outcome ELSE (outbox.refresh_capture(w.name)).outcome END
  FROM (SELECT o.name, o.is_scan FROM outbox.capture_work() o UNION SELECT m.name, false FROM outbox.migrated_captures() m) w
 WHERE EXISTS (SELECT FROM outbox.query_capture)
