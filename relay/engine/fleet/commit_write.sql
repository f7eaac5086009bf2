-- Forces this transaction to write WAL, so that its commit waits for a WAL flush. A row lock does that without creating
-- a dead tuple.
--
-- locks   this replica's row, FOR KEY SHARE SKIP LOCKED.
-- index   replica_pkey.
SELECT r.name FROM outbox.replica r WHERE r.name = %(name)s FOR KEY SHARE SKIP LOCKED
