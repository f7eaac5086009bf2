-- Clears the records that a captured table was truncated or has missed changes. schema/truncation.sql describes the
-- result columns. The subquery has the statement's snapshot, so it returns `missed_at` from before the call.
--
-- locks   the topic's rows in outbox.truncation. These locks never block a TRUNCATE.
-- index   truncation_pkey; snapshot_pkey.
SELECT d.truncated_at, d.snapshot_sent,
       (SELECT r.missed_at FROM outbox.capture_records() r WHERE r.tbl = %(id)s::oid) AS missed_at
  FROM outbox.capture_dismiss(%(id)s::oid) d
