-- Clears the record that a captured table was truncated. schema/truncation.sql describes the result columns.
--
-- locks   the topic's rows in outbox.truncation. These locks never block a TRUNCATE.
-- index   truncation_pkey; snapshot_pkey.
SELECT d.truncated_at, d.snapshot_sent FROM outbox.capture_dismiss(%(id)s::oid) d
