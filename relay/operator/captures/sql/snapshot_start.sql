-- Starts a snapshot, or resumes an unfinished one. Returns the number of rows sent so far, and whether the snapshot is
-- new.
--
-- locks   the snapshot's row in outbox.snapshot.
SELECT s.sent, s.progress = '{}' AS is_new FROM outbox.snapshot_lock(%(id)s::oid, %(destination)s::text, true) s
