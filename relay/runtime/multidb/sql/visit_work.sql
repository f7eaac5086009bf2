-- Returns whether a database has work for this replica, or when it will. Runs after visit.sql.
--
-- `due_in_s` is the time until the earliest of: a pending job for one of `destinations` or for a usable endpoint, the
-- end of a lease or a pause, a job's expiry, a timer, and a query capture's next batch. It is 0 for other work, such as
-- a replay, and null if there is no work.
--
-- Some failing endpoints allow first attempts between their circuit breaker probes. Those attempts count as
-- work if `sifts` is true. With `until_idle`, an early try (a retry ahead of its planned time) counts only once it is
-- due, because waiting for one early try after another would keep the run alive throughout an outage.
--
-- `due_in_s` ignores the jobs that flow control blocks: first attempts for the destinations in `held`, and retries for
-- the destinations in `held_retries`. Unless other work is due, the `held` column lists these jobs, with one entry per
-- destination, priority and kind of attempt. An entry contains the destination, whether the jobs are retries, and the
-- seconds until the first is due.
--
-- `resumed` and `failing` map destinations to the seconds since an operator resumed them, and since they began to fail.
-- `paused` lists the paused destinations. The caller decides whether the `unlisted` topics are work for this replica.
--
-- `needs_maintenance` requests a round of maintenance, which ends by writing a gauge sample. It is true if a job or an
-- operation is newer than the sample, or if the sample is missing or older than `maintenance_every_s` and some row may
-- have reached an age limit. A new database without jobs or pauses therefore never wakes. It is also true while a dead
-- letter blocks a lane of a destination in `skipping` (`on_dead: skip`). `has_active_peer` is true if another replica
-- with the same `destinations` is connected, and so will do the maintenance.
--
-- locks   none.
-- index   job_due, with a loose index scan as in first_due.sql, until a job is due; job_running; job_pkey,
--         operation_pkey, attempt_failed_at, expiry_pkey, timer_due and migration_pkey from one end; destination_pkey;
--         endpoint_pkey, endpoint_changed and endpoint_paused; replay_running; replay_job_pkey; erasure_unfinished;
--         job_standing; parked_job_pkey; capture_note_age; outbox.replica and outbox.query_capture are scanned.
WITH RECURSIVE front AS (
    (SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at, j.planned_at
       FROM outbox.job j
      WHERE j.status = 'pending'
      ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
      LIMIT 1)
     UNION ALL
    SELECT n.*
      FROM front f
     CROSS JOIN LATERAL (
           SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at, j.planned_at
             FROM outbox.job j
            WHERE j.status = 'pending'
              AND (j.destination, j.priority, (j.attempts > 0)) > (f.destination, f.priority, f.retries)
            ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
            LIMIT 1
           ) n
),
pending AS MATERIALIZED (
    SELECT CASE WHEN f.destination = ANY (%(destinations)s::text[])
                THEN coalesce((SELECT 'infinity'::timestamptz
                                 FROM outbox.destination d
                                WHERE d.name = f.destination AND d.paused_at IS NOT NULL), f.run_at)
                WHEN %(endpoints)s::boolean AND starts_with(f.destination, 'ep.')
                THEN coalesce((SELECT CASE WHEN e.state <> 'active' OR e.fault IS NOT NULL THEN 'infinity'
                                           WHEN %(sifts)s::boolean AND NOT f.retries AND e.sifts_until > now() THEN f.run_at
                                           ELSE greatest(f.run_at, e.probe_at) END
                                 FROM outbox.endpoint e
                                WHERE e.name = f.destination), f.run_at)
           END AS at,
           f.destination, f.priority, f.retries, f.run_at,
           f.destination = ANY (CASE WHEN f.retries THEN %(held_retries)s::text[] ELSE %(held)s::text[] END) AS held
      FROM (SELECT r.destination, r.priority, r.retries,
                   CASE WHEN %(until_idle)s::boolean AND r.retries AND r.run_at > now()
                        THEN greatest(r.run_at, r.planned_at) ELSE r.run_at END AS run_at
              FROM front r) f
),
registry AS MATERIALIZED (
    SELECT min(d.paused_until) AS resumes_at, max(d.generation) AS generation,
           bool_or(d.topics <> '{}' OR d.retired_at IS NOT NULL) AS subscribed,
           array_agg(d.name) FILTER (WHERE d.paused_at IS NOT NULL) AS paused,
           jsonb_object_agg(d.name, extract(epoch FROM now() - d.resumed_at)) FILTER (WHERE d.resumed_at <= now()) AS resumed,
           jsonb_object_agg(d.name, extract(epoch FROM now() - d.failing_since)) FILTER (WHERE d.failing_since <= now()) AS failing
      FROM outbox.destination d
),
-- The running replays that count as work. A replay does not count while it is only waiting for its own jobs, which are
-- being retried or whose destination is blocked. A replay's first attempts have the lowest priority (3), and are
-- scheduled at most 61 s ahead.
replaying AS (
    SELECT
      FROM outbox.replay r
     CROSS JOIN LATERAL (
           SELECT bool_or(p.at < now() + interval '2 min' AND NOT p.held) AS sends, count(*) > 0 AS has_jobs
             FROM pending p
            WHERE p.destination = r.destination AND p.priority = 3 AND NOT p.retries AND p.run_at < now() + interval '2 min'
           ) next
     WHERE r.ended_at IS NULL
       AND (r.collected AND r.stopped_at IS NULL AND next.sends IS NOT TRUE
            AND (next.has_jobs
                 OR (SELECT n.job_id FROM outbox.replay_job n WHERE n.replay_id = r.id AND NOT n.due LIMIT 1) IS NULL)
            AND (SELECT (SELECT j.status FROM outbox.job j WHERE j.id = d.job_id) IN ('pending', 'blocked')
                   FROM outbox.replay_job d
                  WHERE d.replay_id = r.id AND d.due
                  ORDER BY d.entity_key, d.job_id
                  LIMIT 1)) IS NOT TRUE
),
due AS MATERIALIZED (
    SELECT CASE WHEN EXISTS (SELECT FROM pending p WHERE p.at <= now() AND NOT p.held)
                  OR EXISTS (SELECT FROM outbox.routing_failure)
                  OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'pending' AND j.destination IS NULL)
                  OR EXISTS (SELECT FROM replaying)
                  OR EXISTS (SELECT FROM outbox.query_capture) AND EXISTS (SELECT FROM outbox.migrated_captures())
                  OR %(endpoints)s::boolean AND (EXISTS (SELECT FROM outbox.endpoint_chore)
                                                 OR EXISTS (SELECT FROM outbox.endpoint e WHERE e.changed))
                THEN now()
                ELSE least((SELECT min(p.at) FROM pending p WHERE NOT p.held),
                           (SELECT r.resumes_at FROM registry r),
                           (SELECT t.run_at FROM outbox.timer t WHERE t.failed_at IS NULL ORDER BY t.run_at LIMIT 1),
                           (SELECT min(\ir capture_due_at.sql
                                   )
                              FROM outbox.capture_work() w
                             WHERE EXISTS (SELECT FROM outbox.query_capture)),
                           (SELECT min(j.locked_until)
                              FROM outbox.job j
                             WHERE j.status = 'running'
                               AND (j.destination = ANY (%(destinations)s::text[])
                                    OR %(endpoints)s::boolean AND starts_with(j.destination, 'ep.')) IS TRUE),
                           (SELECT x.check_at
                              FROM outbox.expiry x
                             WHERE (SELECT j.status FROM outbox.job j WHERE j.id = x.job_id) IN ('pending', 'blocked')
                             ORDER BY x.check_at
                             LIMIT 1))
           END AS at
)
SELECT (SELECT extract(epoch FROM d.at - now())::float8 FROM due d WHERE isfinite(d.at)) AS due_in_s,
       CASE WHEN (SELECT d.at <= now() FROM due d) IS NOT TRUE
            THEN coalesce((SELECT jsonb_agg(jsonb_build_array(p.destination, p.retries, extract(epoch FROM p.at - now())))
                             FROM pending p
                            WHERE p.held AND isfinite(p.at)), '[]')
       END AS held,
       r.resumed, r.paused, r.failing,
       (\ir unlisted_json.sql
       ) AS unlisted,
       (n.job_at > s.taken_at AND n.job_at <= now()
        -- A deletion from the audit log may have removed a newer operation.
        OR greatest((SELECT o.at FROM outbox.operation o ORDER BY o.id DESC LIMIT 1),
                    (SELECT to_timestamp(nullif(d.last_value, 0) / 1e6) FROM outbox.log_deleted_at d))
           BETWEEN s.taken_at AND now()
           AND (isfinite(s.taken_at) OR r.paused IS NOT NULL)
        OR s.taken_at NOT BETWEEN now() - %(maintenance_every_s)s::float8 * interval '1 s' AND clock_timestamp()
           AND (n.job_at IS NOT NULL
                OR (SELECT a.failed_at FROM outbox.attempt a ORDER BY a.failed_at LIMIT 1) IS NOT NULL
                OR EXISTS (SELECT FROM outbox.endpoint e WHERE e.state = 'paused')
                OR EXISTS (SELECT FROM outbox.erasure x WHERE x.awaited IS NOT NULL))
        OR (SELECT true
              FROM unnest(%(skipping)s::text[]) AS k (name)
             CROSS JOIN LATERAL (
                   SELECT FROM outbox.job j WHERE j.status = 'dead' AND j.holds_lane AND j.destination = k.name LIMIT 1) h
             LIMIT 1)) IS TRUE AS needs_maintenance,
       EXISTS (SELECT
                 FROM outbox.replica o
                WHERE o.name <> %(name)s
                  AND o.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
                  AND o.destinations = %(destinations)s::text[]) AS has_active_peer,
       coalesce((SELECT m.gauges FROM outbox.sample m), '[]') AS gauges,
       (SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), b.oid)
          FROM pg_database b
         WHERE b.datname = current_database()) AS identity,
       (SELECT max(m.version) FROM outbox.migration m) AS schema,
       row_security_active('outbox.job') AS has_row_security,
       coalesce(greatest(r.generation, c.generation), 0) AS generation,
       r.subscribed IS TRUE AS subscribed,
       c.generation IS NOT NULL AS has_catalog
  FROM registry r,
       (SELECT (SELECT e.generation FROM outbox.endpoint_setting e) AS generation) c,
       (SELECT coalesce((SELECT m.taken_at FROM outbox.sample m), '-infinity') AS taken_at OFFSET 0) s,
       (SELECT (SELECT j.created_at FROM outbox.job j ORDER BY j.id DESC LIMIT 1) AS job_at OFFSET 0) n
