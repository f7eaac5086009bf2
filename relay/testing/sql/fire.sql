-- Fires the timers of a topic, due or not; with `name` or `tenant`, only those that have it. Returns their number.
--
-- locks   the rows, waited for.
-- index   none: a test database is small.
SELECT outbox.fire_timers(ARRAY(SELECT t.ctid
                                  FROM outbox.timer t
                                 WHERE t.topic = %(topic)s
                                   AND (%(name)s::text IS NULL OR t.name = %(name)s)
                                   AND (%(tenant)s::text IS NULL OR t.tenant = %(tenant)s)
                                   FOR UPDATE))
