-- Removes ended jobs from a replay, and counts them. Scans `batch_size` jobs after a position. While the replay is stopping,
-- it also removes the jobs that were never due.
--
-- Returns the number of delivered and of dead jobs; the entity keys and ids of waiting jobs, if the replay is stopping;
-- the number of jobs scanned, and the last of them; and the ids of jobs that are still held, perhaps by a replica that
-- has died (replay_due.sql).
--
-- locks   the rows of outbox.replay_job, which only the owner of the replay's lock changes, or a redrive of their job.
-- index   replay_job_pkey; job_pkey.
-- order   due, entity key, id.
WITH found AS MATERIALIZED (
    SELECT r.due, r.entity_key, r.job_id, row_number() OVER (ORDER BY r.due, r.entity_key, r.job_id) AS ordinal
      FROM outbox.replay_job r
     WHERE r.replay_id = %(id)s
       AND (r.due, r.entity_key, r.job_id) > (%(after_due)s::boolean, %(after_entity_key)s::text, %(after_id)s::bigint)
     ORDER BY r.due, r.entity_key, r.job_id
     LIMIT %(batch_size)s
),
state AS MATERIALIZED (
    -- A delivered job may be deleted already.
    SELECT f.*, CASE WHEN f.due THEN coalesce(j.status, 'done') END AS status, j.held
      FROM found f
      LEFT JOIN LATERAL (
           SELECT k.status, k.status = 'pending' AND k.attempts = 0 AND k.run_at > k.scheduled_at AND k.run_at > now() AS held
             FROM outbox.job k
            WHERE f.due AND k.id = f.job_id
           ) j ON true
),
removed AS (
    DELETE FROM outbox.replay_job r
     USING state s
     WHERE r.replay_id = %(id)s AND r.due = s.due AND r.entity_key = s.entity_key AND r.job_id = s.job_id
       AND (s.status IN ('done', 'dead', 'discarded') OR (s.status IS NULL AND %(stopping)s::boolean))
)
SELECT count(*) FILTER (WHERE s.status = 'done') AS delivered,
       count(*) FILTER (WHERE s.status = 'dead') AS dead,
       array_agg(s.entity_key) FILTER (WHERE s.status IN ('pending', 'blocked') AND %(stopping)s::boolean) AS entity_keys,
       array_agg(s.job_id) FILTER (WHERE s.status IN ('pending', 'blocked') AND %(stopping)s::boolean) AS ids,
       count(*) AS found,
       (SELECT l.entity_key FROM found l ORDER BY l.ordinal DESC LIMIT 1) AS last_entity_key,
       (SELECT l.job_id FROM found l ORDER BY l.ordinal DESC LIMIT 1) AS last_id,
       array_agg(s.job_id) FILTER (WHERE s.held) AS held_ids
  FROM state s
