-- Makes this transaction write to the WAL, so that its commit waits for the disk. A row lock does that without leaving
-- a dead row behind.
--
-- locks   this replica's row, FOR KEY SHARE SKIP LOCKED.
-- index   replica_pkey.
SELECT r.name FROM outbox.replica r WHERE r.name = %(name)s FOR KEY SHARE SKIP LOCKED
