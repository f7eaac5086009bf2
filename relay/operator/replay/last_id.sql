-- Returns the last job id allocated by any transaction, committed or not.
--
-- locks   none.
SELECT s.last_value FROM outbox.job_id_seq s
