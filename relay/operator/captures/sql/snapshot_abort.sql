-- Gives an unfinished snapshot up. Returns whether there was one.
--
-- locks   its row of outbox.snapshot.
SELECT outbox.snapshot_save(%(id)s::oid, %(destination)s::text, NULL, NULL)
