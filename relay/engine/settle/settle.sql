-- Writes the outcomes of a batch of attempts and stores the failed ones. Without `keep_done`, delivered jobs are
-- deleted instead of updated, which saves the database a row version and their retention, unless a replay or a backfill
-- needs them; see outbox.needed_since.
--
-- A delivered job keeps the response status in `locked_by` and the start of its attempt in `run_at`, so its `delay_s`
-- is negative. Both columns are written to the WAL anyway, whereas a change to a column behind the payload would write
-- the payload there again. A job without a `delay_s` keeps its `run_at`.
--
-- For a job with a `failure_kind`, `delay_s` is the time until its planned attempt. If this request was not charged, an
-- attempt that was planned for later stays so. The job is due then, or in `early_in_s` if that is sooner. But while a
-- replica is alive that would charge an early try, the row is written as that replica would write it.
--
-- fence   (claims, locked_by) of each job. `claims` alone is not enough: a crash may lose a claim, and the next claim
--         then gets its number. `locked_by` is the name of the replica's process and the serial number of the statement
--         that claimed the job, so it is never used twice, and a late result matches no newer claim. `attempts` is not
--         enough either, since a release decrements it. A job that is not returned was no longer this replica's; the
--         caller counts it.
-- locks   the jobs that this replica runs. It waits for a claim that has such a row locked: the claim may be blocking
--         the lane's next job behind this one, and the next statement must see that.
-- index   job_pkey, from the arrays. Only a running job has such a `locked_by`, so the status is not compared. With it,
--         a planner might walk all of job_running and the dead rows in it.
-- order   id; the caller sorts the arrays, so that two settles cannot deadlock.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', %(lock_timeout)s, true),
           NOT %(keep_done)s::boolean AND outbox.needed_since() <= now() AS needed
),
result AS MATERIALIZED (
    SELECT r.*, s.needed, now() + r.delay_s * interval '1 s' AS at
      FROM settings s,
           unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[], %(statuses)s::text[],
                  %(delays_s)s::float8[], %(charged)s::boolean[], %(holds_lane)s::boolean[], %(answers)s::text[],
                  %(failure_kinds)s::text[], %(failures_begin)s::boolean[], %(not_before_s)s::float8[],
                  %(early_in_s)s::float8[])
           WITH ORDINALITY AS r (id, claims, locked_by, status, delay_s, charged, holds_lane, answer, failure_kind,
                                 failure_begins, not_before_s, early_in_s, ordinal)
),
settled AS (
    UPDATE outbox.job j
       SET status = r.status,
           run_at = CASE WHEN r.status = 'dead' THEN j.run_at
                         WHEN r.failure_kind IS NULL THEN coalesce(r.at, j.run_at)
                         ELSE least(greatest(r.at, CASE WHEN NOT r.charged THEN j.planned_at END),
                                    CASE WHEN NOT outbox.has_older_replica(j.destination, %(alive)s::interval)
                                         THEN now() + r.early_in_s * interval '1 s' END) END,
           planned_at = CASE WHEN r.failure_kind IS NULL
                             THEN CASE WHEN r.status = 'pending' AND j.run_at <= j.planned_at
                                       THEN greatest(r.at, j.planned_at) ELSE j.planned_at END
                             WHEN NOT outbox.has_older_replica(j.destination, %(alive)s::interval)
                             THEN greatest(r.at, CASE WHEN NOT r.charged THEN j.planned_at END) END,
           failure_since = CASE WHEN r.failure_begins THEN now() ELSE j.failure_since END,
           failure_kind = coalesce(r.failure_kind, j.failure_kind),
           not_before = coalesce(now() + r.not_before_s * interval '1 s', j.not_before),
           finished_at = CASE r.status WHEN 'pending' THEN NULL ELSE now() END,
           holds_lane = r.holds_lane,
           attempts = j.attempts - (NOT r.charged)::integer,
           locked_by = r.answer,
           locked_until = NULL
      FROM result r
     WHERE j.id = r.id
       AND j.claims = r.claims
       AND j.locked_by = r.locked_by
       AND (r.status <> 'done' OR %(keep_done)s::boolean OR r.needed)
    RETURNING r.ordinal, j.id, j.claims
),
deleted AS (
    DELETE FROM outbox.job j
     USING result r
     WHERE j.id = r.id
       AND j.claims = r.claims
       AND j.locked_by = r.locked_by
       AND r.status = 'done' AND NOT (%(keep_done)s::boolean OR r.needed)
    RETURNING r.ordinal
),
recorded AS (
    INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, status, duration_s, response,
                                trace_id, retry_after_s)
    SELECT s.id, s.claims, f.attempt, %(replica)s, f.error_class, f.detail, f.status, f.duration_s, f.response,
           f.trace_id, f.retry_after_s
      FROM unnest(%(failed_ordinals)s::bigint[], %(failed_attempts)s::integer[], %(error_classes)s::text[],
                  %(details)s::text[], %(http_statuses)s::integer[], %(durations_s)s::float8[],
                  %(responses)s::bytea[], %(trace_ids)s::text[], %(retry_afters_s)s::float8[])
           AS f (ordinal, attempt, error_class, detail, status, duration_s, response, trace_id, retry_after_s)
      JOIN settled s ON s.ordinal = f.ordinal
        -- After a restore of outbox.attempt without outbox.job the row may exist already. The outcome still counts.
        ON CONFLICT (job_id, claim) DO NOTHING
)
SELECT s.ordinal FROM settled s
 UNION ALL
SELECT d.ordinal FROM deleted d
