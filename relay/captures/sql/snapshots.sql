-- Returns the latest snapshot of each capture and destination. Omits the key values that record its position.
--
-- locks   none.
-- index   snapshot_pkey.
-- order   topic, destination.
SELECT s.topic, nullif(s.destination, '') AS destination, s.sent, s.started_at, s.stepped_at, s.finished_at
  FROM outbox.snapshot s
 ORDER BY s.topic, s.destination
