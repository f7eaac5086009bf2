-- Makes the next jobs of a replay due: `batch_size` of them, and the others of the last one's entity. They get the lowest
-- priority, a new budget of attempts and the mark of a redrive, and become due one after the other at the replay's
-- rate, in tenths of a second. They are `revived`, so no rule discards them. Their deliveries are kept in
-- outbox.delivery.
--
-- All jobs of an entity become pending in one transaction. They have lower ids than its waiting jobs, so each of them
-- is the lane's holder before any of those. But a claim or a settle that began earlier does not see them, and could
-- start a waiting job between two of them. So the first job of each entity becomes due `hold_s` later than planned,
-- unless replay_release.sql finds earlier that all such transactions have ended.
--
-- Like a redrive (redrive.sql), this needs no lock of the lanes: the jobs are due and never blocked, so the next claim
-- finds them.
--
-- Returns the number of jobs taken, the ids of those that are held, and the time up to which jobs are scheduled.
--
-- locks   the delivered jobs, waited for: only retention or a redrive locks one. A job that one of them has changed is
--         left as it is, and leaves the replay: a stop must not undo a redrive.
-- index   replay_job_pkey; job_pkey. Without IS TRUE a planner may choose job_finished for each job.
-- order   entity key, id.
WITH front AS MATERIALIZED (
    SELECT r.entity_key, r.job_id, r.finished_at
      FROM outbox.replay_job r
     WHERE r.replay_id = %(id)s AND NOT r.due
     ORDER BY r.entity_key, r.job_id
     LIMIT %(batch_size)s
),
taken AS MATERIALIZED (
    SELECT f.entity_key, f.job_id, f.finished_at FROM front f
     UNION ALL
    SELECT rest.entity_key, rest.job_id, rest.finished_at
      FROM (SELECT f.entity_key, f.job_id FROM front f ORDER BY f.entity_key DESC, f.job_id DESC LIMIT 1) last
     CROSS JOIN LATERAL (
           SELECT r.entity_key, r.job_id, r.finished_at
             FROM outbox.replay_job r
            WHERE r.replay_id = %(id)s AND NOT r.due AND r.entity_key = last.entity_key AND r.job_id > last.job_id
           ) rest
     WHERE last.entity_key <> ''
),
found AS MATERIALIZED (
    SELECT t.entity_key, j.*
      FROM taken t
     CROSS JOIN LATERAL (
           SELECT k.id, k.attempts, k.run_at, k.finished_at, k.locked_by
             FROM outbox.job k
            WHERE k.id = t.job_id AND (k.status = 'done' AND k.finished_at = t.finished_at) IS TRUE
              FOR UPDATE
           ) j
),
planned AS MATERIALIZED (
    SELECT f.id,
           now() + %(ahead_s)s::float8 * interval '1 s'
           + floor(10 * (row_number() OVER (ORDER BY f.entity_key, f.id) - 1) / %(rate_per_s)s::float8)
             * interval '0.1 s' AS due_at,
           f.entity_key <> '' AND row_number() OVER (PARTITION BY f.entity_key ORDER BY f.id) = 1 AS held
      FROM found f
),
made_due AS (
    UPDATE outbox.job j
       SET status = 'pending',
           holds_lane = true,
           redrive = true,
           revived = true,
           attempts = 0,
           priority = 3,
           run_at = p.due_at + CASE WHEN p.held THEN %(hold_s)s::float8 * interval '1 s' ELSE interval '0' END,
           -- Ages and waits are counted from here, or the job would seem to have waited since it was inserted.
           scheduled_at = p.due_at,
           finished_at = NULL,
           locked_by = NULL,
           locked_until = NULL
      FROM planned p
     WHERE j.id = p.id
    RETURNING j.id, p.held
),
kept AS (
    INSERT INTO outbox.delivery (job_id, delivered_at, attempt, status, duration_s)
    SELECT f.id, f.finished_at, f.attempts, f.locked_by::integer,
           CASE WHEN f.locked_by IS NOT NULL THEN extract(epoch FROM f.finished_at - f.run_at) END
      FROM found f
        -- The row exists if an earlier release has stopped a replay of the job.
        ON CONFLICT DO NOTHING
),
noted AS (
    UPDATE outbox.replay_job r
       SET due = true
      FROM found f
     WHERE r.replay_id = %(id)s AND NOT r.due AND r.entity_key = f.entity_key AND r.job_id = f.id
),
dropped AS (
    DELETE FROM outbox.replay_job r
     USING taken t
     WHERE r.replay_id = %(id)s AND NOT r.due AND r.entity_key = t.entity_key AND r.job_id = t.job_id
       AND t.job_id <> ALL (ARRAY(SELECT f.id FROM found f))
)
SELECT (SELECT count(*) FROM taken) AS jobs,
       ARRAY(SELECT m.id FROM made_due m WHERE m.held) AS held_ids,
       now() + %(ahead_s)s::float8 * interval '1 s'
       + (SELECT count(*) FROM found) / %(rate_per_s)s::float8 * interval '1 s' AS due_up_to
