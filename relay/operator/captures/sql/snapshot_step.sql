-- Inserts jobs for a snapshot's next `limit` rows, and records the progress. schema/snapshot.sql describes the result
-- columns.
--
-- locks   the snapshot's row in outbox.snapshot; FOR SHARE on the rows sent, without waiting for locked rows.
-- index   the table's primary key.
SELECT s.sent, s.sent_now, s.locked, s.restarted, s.finished, s.held
  FROM outbox.snapshot_step(%(id)s::oid, %(destination)s::text, %(limit)s::integer) s
