-- Fires due timers now, because the relay may take seconds to notice them. Returns whether any due timers remain.
--
-- locks   the locks taken by outbox.fire_due_timers.
-- index   timer_due.
SELECT CASE WHEN EXISTS (SELECT FROM outbox.timer t WHERE t.failed_at IS NULL AND t.run_at <= now())
            THEN (SELECT f.due_in_s <= 0 FROM outbox.fire_due_timers() f) END IS TRUE
