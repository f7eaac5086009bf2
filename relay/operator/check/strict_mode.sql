-- Returns the strict mode, `error` or `warn`, or no row if the mode is off. See schema/strict_mode.sql.
--
-- locks   none.
SELECT s.mode
  FROM outbox.current_strict_mode s
 WHERE EXISTS (SELECT
                 FROM pg_trigger t
                WHERE t.tgrelid = 'outbox.job'::regclass AND t.tgname = 'job_strict_mode' AND t.tgenabled IN ('O', 'A'))
