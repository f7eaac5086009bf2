-- Fires due timers, which the replica may notice only seconds later. Returns whether one is still due.
--
-- locks   those of outbox.fire_due_timers.
-- index   timer_due.
SELECT CASE WHEN EXISTS (SELECT FROM outbox.timer t WHERE t.failed_at IS NULL AND t.run_at <= now())
            THEN (SELECT f.due_in_s <= 0 FROM outbox.fire_due_timers() f) END IS TRUE
