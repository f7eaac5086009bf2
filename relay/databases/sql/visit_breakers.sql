-- Records the circuit breakers and Retry-After waits that hold back this database's due jobs while it sleeps. Commands
-- have only the database to ask, and no replica writes a heartbeat to it then. This statement follows visit.sql, if
-- there are any such waits.
--
-- `breakers` has the state and the remaining seconds by destination. The entry has no `until`, so the next visit.sql of
-- any release removes it.
--
-- locks   the row of outbox.visit.
-- index   none: one row.
UPDATE outbox.visit v
   SET findings = v.findings || jsonb_build_object('(breakers)', jsonb_build_object('destinations', (
           SELECT coalesce(jsonb_object_agg(b.key, jsonb_build_object(
                      'breaker', b.value ->> 0, 'until', extract(epoch FROM now()) + (b.value ->> 1)::float8)), '{}')
             FROM jsonb_each(%(breakers)s::jsonb) b)))
RETURNING set_config('synchronous_commit', 'off', true) AS commits
