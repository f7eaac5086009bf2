-- Saves the progress of the one-time scan for stored responses of deleted jobs. `fingerprint` is the value that
-- orphan_scan_read.sql returned before the scan, and shows later whether the progress is still valid. A slower
-- concurrent scan does not move the progress back.
--
-- locks   the table's only row.
-- index   orphan_scan_pkey.
-- order   none.
INSERT INTO outbox.orphan_scan AS s (fingerprint, job_id, claim, finished)
VALUES (%(fingerprint)s::text, %(job_id)s::bigint, %(claim)s::integer, %(finished)s::boolean)
    ON CONFLICT (latest) DO UPDATE
   SET fingerprint = excluded.fingerprint, job_id = excluded.job_id, claim = excluded.claim, finished = excluded.finished
 WHERE s.fingerprint <> excluded.fingerprint
    OR (s.finished, s.job_id, s.claim) < (excluded.finished, excluded.job_id, excluded.claim)
