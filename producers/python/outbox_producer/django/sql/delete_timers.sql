-- Deletes all timers after a test.
--
-- locks   the rows.
-- index   none: a test database is small.
DELETE FROM outbox.timer WHERE true
