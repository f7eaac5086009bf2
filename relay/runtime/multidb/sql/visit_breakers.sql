-- Records the circuit breakers and Retry-After delays that block this database's due jobs while it is asleep or waiting
-- to wake. Commands can read this state only from the database, and no replica writes heartbeats during that time. Runs
-- after visit_work.sql, if any destination is blocked in this way.
--
-- `breakers` maps each destination to its state, the remaining seconds, and whether only poison jobs have failed
-- (`excused`). A destination is recorded only if it has a job due within `soon_s`. Without such a job, the database
-- would not wake when the delay ends, and the record would go stale.
--
-- The "(breakers)" entry has no top-level `until` key, so the next visit.sql of any release removes it.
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
 WHERE v.latest
RETURNING set_config('synchronous_commit', 'off', true) AS commits
