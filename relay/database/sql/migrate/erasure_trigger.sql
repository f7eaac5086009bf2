-- Restores the ALWAYS firing mode of the trigger job_clear_error_responses, which `pg_restore --disable-triggers`
-- resets.
--
-- locks   SHARE ROW EXCLUSIVE on outbox.job; lock_tables.sql has taken it.
ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_clear_error_responses
