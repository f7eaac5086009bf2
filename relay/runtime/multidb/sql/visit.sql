-- Records a visit (a replica's check for work), and returns a token that shows whether the last result of
-- visit_work.sql is still valid. This lets the replica skip visit_work.sql, which is expensive to plan on a new
-- connection.
--
-- `change_token` is null while a job is pending or running, or other work exists. Otherwise it is a string that changes
-- when the newest job, operation or gauge sample changes, when operations are deleted, when the next timer changes,
-- when the sample becomes older than `maintenance_every_s`, and when the connection reaches a different database or a
-- restarted server.
--
-- The `findings` parameter contains the problems that this replica has found with itself, or null. They expire together
-- with the visit (last_visit.sql). Until the previous replica's visit expires, the `findings` column also keeps that
-- replica's destinations and endpoints, unless this replica serves all of them too (for last_visit.sql).
--
-- `incidents_due` is true if this replica should run the incident check, which does not wake the database. A
-- broken capture inserts no job that would wake it, so the visit looks for one unless an incident check is scheduled.
-- `read_only` feeds the metric while no heartbeat does.
--
-- The commit is asynchronous, because the next visit rewrites the row if a crash loses it.
--
-- locks   the row of outbox.visit.
-- index   job_due, job_running, job_pkey, operation_pkey and timer_due from one end; endpoint_changed; replay_running;
--         capture_note_age.
INSERT INTO outbox.visit AS v (seen_by, version, every_s, destinations, endpoints, findings)
VALUES (%(name)s::text, %(version)s, %(every_s)s::float8, %(destinations)s::text[], %(endpoints)s::boolean,
        CASE WHEN %(findings)s::jsonb IS NULL THEN '{}'
             ELSE jsonb_build_object(%(name)s::text, jsonb_build_object(
                      'findings', %(findings)s::jsonb,
                      'until', extract(epoch FROM now()) + 2 * %(every_s)s::float8 + 30))
        END)
    ON CONFLICT (latest) DO UPDATE
   SET seen_at = now(), seen_by = excluded.seen_by, version = excluded.version, every_s = excluded.every_s,
       destinations = excluded.destinations, endpoints = excluded.endpoints,
       findings = (SELECT coalesce(jsonb_object_agg(f.key, f.value), '{}')
                     FROM jsonb_each(v.findings || CASE
                              WHEN v.seen_by = excluded.seen_by
                                OR v.destinations <@ excluded.destinations AND v.endpoints <= excluded.endpoints THEN '{}'
                              ELSE jsonb_build_object('(serves) ' || md5(ROW(v.destinations, v.endpoints)::text), jsonb_build_object(
                                       'findings', '[]'::jsonb, 'destinations', v.destinations, 'endpoints', v.endpoints,
                                       'every_s', v.every_s, 'until', extract(epoch FROM v.seen_at) + 2 * v.every_s + 30))
                          END) f
                    WHERE f.key <> excluded.seen_by AND (f.value ->> 'until')::float8 > extract(epoch FROM now()))
                  || excluded.findings
RETURNING CASE WHEN NOT (EXISTS (SELECT FROM outbox.job j WHERE j.status = 'pending')
                         OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'running')
                         OR EXISTS (SELECT FROM outbox.routing_failure)
                         OR EXISTS (SELECT FROM outbox.replay r WHERE r.ended_at IS NULL)
                         OR EXISTS (SELECT FROM outbox.endpoint_chore)
                         OR EXISTS (SELECT FROM outbox.endpoint e WHERE e.changed)
                         OR EXISTS (SELECT FROM outbox.query_capture)
                            AND (EXISTS (SELECT FROM outbox.capture_work())
                                 OR EXISTS (SELECT FROM outbox.migrated_captures())))
               THEN ROW((SELECT j.id FROM outbox.job j ORDER BY j.id DESC LIMIT 1),
                        (SELECT o.id FROM outbox.operation o ORDER BY o.id DESC LIMIT 1),
                        (SELECT d.last_value FROM outbox.log_deleted_at d),
                        (SELECT min(t.run_at) FROM outbox.timer t WHERE t.failed_at IS NULL),
                        (SELECT ROW(m.taken_at, m.taken_at < now() - %(maintenance_every_s)s::float8 * interval '1 s')
                           FROM outbox.sample m),
                        (SELECT b.oid FROM pg_database b WHERE b.datname = current_database()),
                        pg_postmaster_start_time())::text
          END AS change_token,
          coalesce((SELECT i.next_check_at <= now() FROM outbox.incident_state i),
                   CASE WHEN NOT \ir incident_subscribed.sql
                        THEN false
                        WHEN \ir any_capture_unapplied.sql
                        THEN true
                        WHEN to_regnamespace('outbox_capture') IS NOT NULL
                        THEN \ir any_capture_broken.sql
                        ELSE false
                   END) AS incidents_due,
          (SELECT \ir read_only_default.sql
                  AND NOT \ir producer_overrides_read_only.sql
          ) AS read_only,
          set_config('synchronous_commit', 'off', true) AS commits
