-- Returns a snapshot's recipients, the table's row count (capped at `cap`), and the number of rows that an unfinished
-- snapshot has already sent. Changes nothing.
--
-- locks   ACCESS SHARE on the table, and the snapshot's row in outbox.snapshot if it exists.
SELECT outbox.snapshot_recipients(%(id)s::oid, %(destination)s::text) AS recipients,
       outbox.snapshot_count(%(id)s::oid, %(cap)s::integer) AS counted_rows,
       coalesce((SELECT s.sent
                   FROM outbox.snapshot_lock(%(id)s::oid, %(destination)s::text, false) s
                  WHERE s.finished_at IS NULL), 0) AS sent_before
