-- Sets the strict mode, and returns the previous mode, which is NULL if it was off.
--
-- locks   SHARE ROW EXCLUSIVE on outbox.job the first time, to create the trigger.
SELECT (SELECT mode FROM outbox.current_strict_mode), outbox.set_strict_mode(%(mode)s)
