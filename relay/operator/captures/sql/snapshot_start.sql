-- Begins a snapshot, unless one is unfinished. Returns how far it has come.
--
-- locks   its row of outbox.snapshot.
SELECT s.sent, s.progress = '{}' AS is_new FROM outbox.snapshot_lock(%(id)s::oid, %(destination)s::text, true) s
