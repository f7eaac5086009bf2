-- Records the circuit breakers and Retry-After waits that hold back this database's due jobs while it sleeps, or waits
-- for its turn to wake. Commands have only the database to ask, and no replica writes a heartbeat to it then. This
-- statement follows visit_work.sql, if the replica has any such waits.
--
-- `breakers` has the state, the remaining seconds and whether it is excused, by destination. Only those with a job that
-- is due within `soon_s` are recorded, since without one the database would not wake when the wait ends, and the record
-- would be outdated.
-- The entry has no `until`, so the next visit.sql of any release removes it.
--
-- locks   the row of outbox.visit.
-- index   job_due, the first row of each of a destination's eight ranges; destination_pkey.
UPDATE outbox.visit v
   SET findings = v.findings || jsonb_build_object('(breakers)', jsonb_build_object('destinations', (
           SELECT coalesce(jsonb_object_agg(b.key, jsonb_build_object(
                      'breaker', b.value ->> 0, 'until', extract(epoch FROM now()) + (b.value ->> 1)::float8,
                      'excused', b.value -> 2)), '{}')
             FROM jsonb_each(%(breakers)s::jsonb) b
            WHERE NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = b.key AND d.paused_at IS NOT NULL)
              AND (SELECT min(first.run_at)
                     FROM (VALUES (0::smallint, false), (0, true), (1, false), (1, true), (2, false), (2, true),
                                  (3, false), (3, true)) AS r (priority, retries)
                    CROSS JOIN LATERAL (
                          SELECT j.run_at
                            FROM outbox.job j
                           WHERE j.status = 'pending'
                             AND j.destination = b.key AND j.priority = r.priority AND (j.attempts > 0) = r.retries
                           ORDER BY j.run_at, j.id
                           LIMIT 1
                          ) first) <= now() + %(soon_s)s::float8 * interval '1 s')))
RETURNING set_config('synchronous_commit', 'off', true) AS commits
