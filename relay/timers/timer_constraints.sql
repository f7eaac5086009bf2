-- Precedes timer_fire.sql. A user's deferred constraint on outbox.job would fail the commit, and so stop all timers for
-- one job. Checked at once, it sets only that job's timer aside.
--
-- locks   none.
SET CONSTRAINTS ALL IMMEDIATE
