-- Aborts an unfinished snapshot. Returns whether there was one.
--
-- locks   the snapshot's row in outbox.snapshot.
SELECT outbox.snapshot_save(%(id)s::oid, %(destination)s::text, NULL, NULL)
