-- Finds the delivered jobs that a replay selects. Scans `batch_size` jobs that finished after the time `after`, plus
-- any that tie with the last one. If `ids` is not null, scans those jobs instead. If `replay_id` is not null, adds up
-- to `left` matching jobs to that replay.
--
-- Returns the number of matching jobs, how many are past their `expires_at` or `max_age_s`, and the first and last
-- delivery time. Without a `replay_id`, there is one such row per entity key. A final row, in which `jobs` is null,
-- contains the number of rows scanned and the next value for `after`.
--
-- locks   none. Only a redrive or retention changes a finished job, and replay_due.sql rechecks each job.
-- index   job_finished, or job_pkey for `ids`. IS TRUE keeps job_finished out of the plan for `ids`.
-- order   finished_at, id, which is id order within a lane.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.destination, j.topic, j.entity_key, j.status, j.redrive, j.attempts, j.priority, j.run_at,
           j.scheduled_at, j.finished_at, j.locked_by,
           j.expires_at <= now()
           OR coalesce(j.scheduled_at, j.created_at) <= now() - %(max_age_s)s::float8 * interval '1 s' AS past_expiry
      FROM ((SELECT k.*
               FROM outbox.job k
              WHERE %(ids)s::bigint[] IS NULL AND k.status IN ('done', 'discarded')
                AND k.finished_at > %(after)s::timestamptz AND k.finished_at <= %(until)s::timestamptz
              ORDER BY k.finished_at
              FETCH FIRST (%(batch_size)s::bigint) ROWS WITH TIES)
             UNION ALL
            SELECT k.*
              FROM outbox.job k
             WHERE k.id = ANY (%(ids)s::bigint[])
               AND (k.finished_at > %(after)s::timestamptz AND k.finished_at <= %(until)s::timestamptz) IS TRUE) j
),
matching AS MATERIALIZED (
    SELECT s.*, coalesce(s.entity_key, '') AS entity
      FROM scanned s
     WHERE s.status = 'done'
       AND s.destination = %(destination)s::text
       AND (%(topic)s::text IS NULL OR s.topic = %(topic)s::text
            OR (right(%(topic)s::text, 1) = '*' AND starts_with(s.topic, left(%(topic)s::text, -1))))
       AND (%(entity_key)s::text IS NULL OR s.entity_key = %(entity_key)s::text)
       AND coalesce(s.entity_key, '') <> ALL (%(refused)s::text[])
     ORDER BY s.finished_at, s.id
     LIMIT %(left)s
),
added AS (
    INSERT INTO outbox.replay_job (replay_id, entity_key, job_id, redrive, attempts, priority, run_at, scheduled_at,
                                   finished_at, answer)
    SELECT %(replay_id)s::bigint, m.entity, m.id, m.redrive, m.attempts, m.priority, m.run_at, m.scheduled_at,
           m.finished_at, m.locked_by
      FROM matching m
     WHERE %(replay_id)s::bigint IS NOT NULL
)
SELECT CASE WHEN %(replay_id)s::bigint IS NULL THEN m.entity END AS entity_key, count(*) AS jobs,
       min(m.finished_at) AS first_at, max(m.finished_at) AS last_at, NULL::bigint AS scanned,
       count(*) FILTER (WHERE m.past_expiry) AS past_expiry
  FROM matching m
 GROUP BY 1
 UNION ALL
SELECT NULL, NULL, NULL, max(s.finished_at), count(*), NULL FROM scanned s
