-- Sends up to `limit` rows of a snapshot, and records its progress. schema/snapshot.sql explains the result.
--
-- locks   its row of outbox.snapshot; FOR SHARE on the rows that it sends, without waiting for any.
-- index   the table's primary key.
SELECT s.sent, s.sent_now, s.locked, s.restarted, s.finished
  FROM outbox.snapshot_step(%(id)s::oid, %(destination)s::text, %(limit)s::integer) s
