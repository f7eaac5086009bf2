-- Makes the trigger job_clear_error_responses fire in every session again; see replica_trigger.sql.
--
-- locks   SHARE ROW EXCLUSIVE on outbox.job; lock_tables.sql has taken it.
ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_clear_error_responses
