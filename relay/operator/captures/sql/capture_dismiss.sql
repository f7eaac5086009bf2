-- Dismisses the recorded TRUNCATE of a captured table. schema/truncation.sql explains the result.
--
-- locks   the topic's rows in outbox.truncation. No TRUNCATE waits for them.
-- index   truncation_pkey; snapshot_pkey.
SELECT d.truncated_at, d.snapshot_sent FROM outbox.capture_dismiss(%(id)s::oid) d
