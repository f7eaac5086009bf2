-- Deletes all timers. One that outlived its test would fire in another, whose job it would then be.
--
-- locks   the rows, waited for.
-- index   none: a test database is small.
DELETE FROM outbox.timer
