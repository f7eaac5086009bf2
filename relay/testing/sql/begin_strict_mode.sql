-- Sets the strict mode for a test.
--
-- locks   SHARE ROW EXCLUSIVE on outbox.job the first time, to create the trigger.
SELECT outbox.set_strict_mode(%(mode)s)
