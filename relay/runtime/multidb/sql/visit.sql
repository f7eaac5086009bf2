-- Records a visit, and says whether the last answer of visit_work.sql may have changed. On a new connection that
-- statement costs much more than this one, nearly all of it for planning.
--
-- `change_token` is null while a job is pending or running, or other work exists. Otherwise it is a text that changes
-- with the newest job, operation and sample, with the next timer, when the sample becomes `maintenance_every_s` old (the interval of
-- maintenance), and when another database answers.
--
-- `findings` are those of this replica about itself, or null. They count for as long as its visit does
-- (last_visit.sql). The column also remembers a visitor of another version for that long, for visitors.sql. And it
-- remembers what another visitor serves and this one does not, for last_visit.sql.
--
-- `incidents_due` asks the visitor to check the incidents, which does not wake the database.
--
-- The commit does not wait for the disk, since the next visit replaces a row that a crash has lost.
--
-- locks   the row of outbox.visit.
-- index   job_due, job_running, job_pkey, operation_pkey and timer_due from one end; endpoint_changed; replay_running.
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
                              WHEN v.version = excluded.version OR v.seen_by = excluded.seen_by THEN '{}'
                              ELSE jsonb_build_object(concat(v.seen_by, ' ', v.version), jsonb_build_object(
                                       'findings', '[]'::jsonb, 'name', v.seen_by, 'version', v.version,
                                       'until', extract(epoch FROM v.seen_at) + 2 * v.every_s + 30))
                          END || CASE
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
                         OR EXISTS (SELECT FROM outbox.endpoint e WHERE e.changed))
               THEN ROW((SELECT j.id FROM outbox.job j ORDER BY j.id DESC LIMIT 1),
                        (SELECT o.id FROM outbox.operation o ORDER BY o.id DESC LIMIT 1),
                        (SELECT min(t.run_at) FROM outbox.timer t WHERE t.failed_at IS NULL),
                        (SELECT ROW(m.taken_at, m.taken_at < now() - %(maintenance_every_s)s::float8 * interval '1 s')
                           FROM outbox.sample m),
                        (SELECT b.oid FROM pg_database b WHERE b.datname = current_database()),
                        pg_postmaster_start_time())::text
          END AS change_token,
          EXISTS (SELECT FROM outbox.incident_state i WHERE i.next_check_at <= now()) AS incidents_due,
          set_config('synchronous_commit', 'off', true) AS commits
