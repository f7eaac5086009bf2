-- Returns the saved progress of the one-time scan for orphaned responses (stored responses of deleted jobs). If no
-- progress is saved, returns the position before the first attempt.
--
-- The progress is only valid while every deleted job has fired the trigger job_clear_error_responses. `fingerprint`
-- detects the exceptions: TRUNCATE gives a table a new file, and disabling the trigger or restoring a dump writes a new
-- version of the trigger's catalog row. `fingerprint` is NULL unless the trigger is set to ENABLE ALWAYS.
--
-- locks   none.
-- index   none: the table has at most one row.
-- order   none.
WITH state AS (
    SELECT (SELECT concat_ws(' ', t.oid, t.xmin, pg_relation_filenode(t.tgrelid), pg_relation_filenode('outbox.attempt'))
              FROM pg_trigger t
             WHERE t.tgrelid = 'outbox.job'::regclass AND t.tgname = 'job_clear_error_responses' AND t.tgenabled = 'A'
           ) AS fingerprint
)
SELECT c.fingerprint, coalesce(s.job_id, 0) AS job_id, coalesce(s.claim, 0) AS claim, s.finished IS TRUE AS finished,
       c.fingerprint IS NOT NULL AND has_table_privilege('outbox.orphan_scan', 'UPDATE') AS can_save
  FROM state c
  LEFT JOIN outbox.orphan_scan s ON s.fingerprint = c.fingerprint
