-- Fires a topic's timers, whether or not they are due, and returns the count. `name` and `tenant` are optional filters.
--
-- locks   the matching timers; waits if they are locked.
-- index   none: a test database is small.
SELECT outbox.fire_timers(ARRAY(SELECT t.ctid
                                  FROM outbox.timer t
                                 WHERE t.topic = %(topic)s
                                   AND (%(name)s::text IS NULL OR t.name = %(name)s)
                                   AND (%(tenant)s::text IS NULL OR t.tenant = %(tenant)s)
                                   FOR UPDATE))
