-- Makes the next `batch_size` jobs of a replay due, plus the remaining jobs of the last entity. The jobs get the lowest
-- priority, a reset attempt count and the redrive flag. Their due times are spread at the replay's rate, in steps of
-- 0.1 s. `revived` exempts them from the discard rules. Their previous deliveries are saved in outbox.delivery.
--
-- All jobs of an entity become pending in one transaction. They have lower ids than the entity's waiting jobs, so they
-- are sent first. However, a claim or settle that began earlier does not see them, and could start a waiting job
-- between two of them. The first job of each entity is therefore postponed ("held") by `hold_s`. replay_release.sql
-- ends the delay as soon as all such transactions have ended.
--
-- As in redrive.sql, the lanes need no lock: the jobs are pending rather than blocked, so the next claim finds them.
--
-- Returns the number of jobs processed, the ids of the postponed jobs, and the time up to which jobs are scheduled.
--
-- locks   the delivered jobs, waiting if necessary. Only retention or a redrive can hold such a lock. A job that either
--         has changed is dropped from the replay unmodified, because stopping the replay must not undo a redrive.
-- index   replay_job_pkey; job_pkey. Without IS TRUE, the planner may choose job_finished for each job.
-- order   entity key, id.
WITH batch AS MATERIALIZED (
    SELECT r.replay_id, r.due, r.entity_key, r.job_id, r.finished_at
      FROM outbox.replay_job r
     WHERE r.replay_id = %(id)s AND NOT r.due
     ORDER BY r.entity_key, r.job_id
     LIMIT %(batch_size)s
),
taken AS MATERIALIZED (
    SELECT f.* FROM batch f
     UNION ALL
    SELECT rest.*
      FROM (SELECT f.entity_key, f.job_id FROM batch f ORDER BY f.entity_key DESC, f.job_id DESC LIMIT 1) last
     CROSS JOIN LATERAL (
           SELECT r.replay_id, r.due, r.entity_key, r.job_id, r.finished_at
             FROM outbox.replay_job r
            WHERE r.replay_id = %(id)s AND NOT r.due AND r.entity_key = last.entity_key AND r.job_id > last.job_id
           ) rest
     WHERE last.entity_key <> ''
),
found AS MATERIALIZED (
    SELECT t.replay_id, t.due, t.entity_key, j.*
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
           -- Reset the start of the job's age, which would otherwise count from the original INSERT.
           scheduled_at = p.due_at,
           finished_at = NULL,
           locked_by = NULL,
           locked_until = NULL
      FROM planned p
     WHERE j.id = ANY (ARRAY[p.id])
    RETURNING j.id, p.held
),
saved_deliveries AS (
    INSERT INTO outbox.delivery (job_id, delivered_at, attempt, status, duration_s)
    SELECT f.id, f.finished_at, f.attempts, f.locked_by::integer,
           CASE WHEN f.locked_by IS NOT NULL THEN extract(epoch FROM f.finished_at - f.run_at) END
      FROM found f
        -- The row can already exist if a replay of this job was stopped.
        ON CONFLICT DO NOTHING
),
marked_due AS (
    UPDATE outbox.replay_job r
       SET due = true
      FROM found f
     WHERE r.replay_id = ANY (ARRAY[f.replay_id]) AND r.due = f.due AND r.entity_key = f.entity_key AND r.job_id = f.id
),
dropped AS (
    DELETE FROM outbox.replay_job r
     USING taken t
     WHERE r.replay_id = ANY (ARRAY[t.replay_id]) AND r.due = t.due AND r.entity_key = t.entity_key
       AND r.job_id = t.job_id AND t.job_id <> ALL (ARRAY(SELECT f.id FROM found f))
)
SELECT (SELECT count(*) FROM taken) AS jobs,
       ARRAY(SELECT m.id FROM made_due m WHERE m.held) AS held_ids,
       now() + %(ahead_s)s::float8 * interval '1 s'
       + (SELECT count(*) FROM found) / %(rate_per_s)s::float8 * interval '1 s' AS due_up_to
