-- Deletes all timers. A leftover timer could fire during a later test, and its job would count as that test's job.
--
-- locks   the deleted rows; waits if they are locked.
-- index   none: a test database is small.
DELETE FROM outbox.timer WHERE true
