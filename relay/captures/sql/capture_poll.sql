-- Returns the refreshes and scans of query captures that are due. It writes nothing.
--
-- locks   none.
-- index   capture_note_age from one end, and job_due while a scan is running.
SELECT w.name, w.is_scan
  FROM outbox.capture_work() w
 WHERE \ir capture_due_at.sql
       <= now()
