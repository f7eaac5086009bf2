-- Sets the strict mode of a test database.
--
-- locks   outbox.job, if the call adds or removes the mode's trigger.
SELECT outbox.set_strict_mode(%(mode)s)
