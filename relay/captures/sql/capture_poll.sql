-- Returns the refreshes and scans of query captures that are due. It writes nothing. Looking for the application's
-- migrations costs more than the rest, so it is done only with `checks_catalog`.
--
-- locks   none.
-- index   capture_note_age from one end, and job_due while a scan is running.
SELECT w.name, w.is_scan
  FROM outbox.capture_work() w
 WHERE \ir capture_due_at.sql
       <= now()
 UNION
SELECT m.name, false FROM outbox.migrated_captures() m WHERE %(checks_catalog)s::boolean
