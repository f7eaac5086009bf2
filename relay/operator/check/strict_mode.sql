-- Returns one row if strict mode's trigger is installed. `mode` is `error` or `warn`, or null if the mode is off and
-- the trigger came from a schema-only dump. See schema/strict_mode.sql.
--
-- locks   none.
SELECT (SELECT s.mode FROM outbox.current_strict_mode s) AS mode
  FROM pg_trigger t
 WHERE t.tgrelid = 'outbox.job'::regclass AND t.tgname = 'job_strict_mode' AND t.tgenabled IN ('O', 'A')
