-- Fires up to `width` due timers; schema/timers.sql explains the function. `due_in_s` is null if no timer is left.
--
-- locks   an advisory lock, without waiting; the timers, SKIP LOCKED.
-- index   timer_due, from its start.
-- order   run_at.
SELECT f.fired, f.errors, f.due_in_s FROM outbox.fire_due_timers(%(width)s::integer) f
