-- Locks a destination, so that its pause and backfill state cannot change after the next statement takes its snapshot.
--
-- locks   the destination's row, before its backfill's row. Routing and claims do not wait for this lock.
-- index   destination_pkey.
SELECT d.name FROM outbox.destination d WHERE d.name = %(name)s FOR UPDATE
