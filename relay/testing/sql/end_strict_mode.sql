-- Turns strict mode off, but keeps its trigger. Dropping the trigger would wait for any transaction that has read
-- outbox.job, and the test's other fixtures may still have one open. Returns the previous mode, if any.
--
-- locks   the row of outbox.current_strict_mode.
DELETE FROM outbox.current_strict_mode WHERE latest RETURNING mode
