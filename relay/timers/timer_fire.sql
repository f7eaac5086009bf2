-- Fires the earliest due timers; schema/timers.sql explains the function. `due_in_s` is null if no timer is left.
--
-- locks   an advisory lock, without waiting; the timers, SKIP LOCKED.
-- index   timer_due, from its start.
-- order   run_at.
SELECT f.fired, f.set_aside, f.due_in_s FROM outbox.fire_due_timers() f
