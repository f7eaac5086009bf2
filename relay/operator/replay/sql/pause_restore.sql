-- Replaces the pause of a backfill that has ended by the pause that it kept (pause_set.sql), which is recorded already.
--
-- locks   the destination's row, after destination_lock.sql.
-- index   destination_pkey.
UPDATE outbox.destination d
   SET paused_at = coalesce(d.paused_at, now()), paused_why = %(why)s, paused_until = %(until)s
 WHERE d.name = %(name)s
