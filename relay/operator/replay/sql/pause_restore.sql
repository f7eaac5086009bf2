-- After a backfill ends, replaces its pause with the operator's pause that was saved in the backfill's row. Writes no
-- audit entry, because pause_set.sql already recorded that pause.
--
-- locks   the destination's row, after destination_lock.sql.
-- index   destination_pkey.
UPDATE outbox.destination d
   SET paused_at = coalesce(d.paused_at, now()), paused_why = %(why)s, paused_until = %(until)s
 WHERE d.name = %(name)s
