-- The second check of the lanes that hold_arrivals.sql returned. `ids` and `positions` list their added jobs,
-- `job_counts` per lane.
--
-- A lane is overtaken if a newer job has started, or waits ahead of an added copy. Its added jobs then become dead
-- letters that do not block it, and the caller must advance the lane. In any other lane, the first added job becomes
-- due again. A lane is left unchanged if another session has locked one of the jobs to change.
--
-- A copy got its position from routing, so a newer job can have a lower one. `superseded_by = 0` records that, for the
-- statements that otherwise rely on positions: redrives, resends and backfills.
--
-- Returns one row per lane: `is_overtaken`, `is_locked`, and for an overtaken lane, the `dead_ids` and the `started_ids`
-- of the jobs that were claimed despite their hold. A repeated run returns the same ids.
--
-- locks   the jobs to change, SKIP LOCKED. The lanes are not locked, so that a lock on a newer job cannot keep an
--         overtaken job waiting until its hold ends.
-- index   job_lane; changed_position_entity; job_pkey.
-- order   lanes as given.
WITH given AS (
    SELECT l.*, (%(ids)s::bigint[])[l.end_at - l.job_count + 1:l.end_at] AS ids,
           (%(positions)s::bigint[])[l.end_at - l.job_count + 1:l.end_at] AS positions
      FROM (SELECT u.*, (sum(u.job_count) OVER (ORDER BY u.ordinal))::integer AS end_at
              FROM unnest(%(destinations)s::text[], %(entity_keys)s::text[], %(after_positions)s::bigint[],
                          %(job_counts)s::integer[], %(run_ats)s::timestamptz[])
                   WITH ORDINALITY AS u (destination, entity_key, after_position, job_count, run_at, ordinal)) l
),
lane AS MATERIALIZED (
    SELECT l.ordinal, l.after_position, l.ids, l.run_at,
           (n.sent_id <> ALL (l.positions)) IS TRUE
           OR (SELECT true
                 FROM outbox.job j
                WHERE j.holds_lane AND j.destination = l.destination AND j.entity_key BETWEEN l.entity_key AND l.entity_key
                  AND j.id > l.after_position AND j.id < l.positions[l.job_count] AND j.relay_sequence IS NULL
                  AND j.id <> ALL (l.ids)
                ORDER BY j.destination, j.entity_key, j.id
                LIMIT 1) IS TRUE
           OR (SELECT true
                 FROM outbox.changed_position m
                WHERE m.entity_hash BETWEEN hashtextextended(l.entity_key, 0) AND hashtextextended(l.entity_key, 0)
                  AND m.position > l.after_position AND m.position < l.positions[l.job_count]
                  AND m.job_id <> ALL (l.ids)
                  AND (SELECT j.holds_lane AND j.relay_sequence = m.position AND j.destination = l.destination
                              AND j.entity_key = l.entity_key
                         FROM outbox.job j
                        WHERE j.id = m.job_id)
                ORDER BY m.entity_hash, m.position
                LIMIT 1) IS TRUE AS is_overtaken
      FROM given l
     CROSS JOIN LATERAL outbox.newest_jobs(l.destination, l.entity_key, l.after_position) AS n
),
found AS MATERIALIZED (
    SELECT l.ordinal, l.after_position, l.run_at, l.is_overtaken, i.id, j.status, j.attempts,
           j.status IN ('pending', 'blocked') AND j.attempts = 0 AS is_waiting,
           -- A job that was not locked may also have been deleted.
           bool_or(CASE WHEN j.status IS NULL THEN (SELECT true FROM outbox.job k WHERE k.id = i.id) END)
               OVER (PARTITION BY l.ordinal) IS TRUE AS is_locked
      FROM lane l
      LEFT JOIN LATERAL unnest(CASE WHEN l.is_overtaken THEN l.ids WHEN l.run_at IS NOT NULL THEN l.ids[1:1] END)
           AS i (id) ON true
      LEFT JOIN LATERAL (
           SELECT k.status, k.attempts FROM outbox.job k WHERE k.id = i.id FOR NO KEY UPDATE SKIP LOCKED) j ON true
),
released AS (
    UPDATE outbox.job j
       SET run_at = f.run_at
      FROM found f
     WHERE j.id = ANY (ARRAY[f.id]) AND f.is_waiting AND NOT f.is_locked AND NOT f.is_overtaken
),
withdrawn AS (
    UPDATE outbox.job j
       SET status = 'dead', holds_lane = false, finished_at = now(), locked_by = NULL, locked_until = NULL,
           superseded_by = CASE WHEN outbox.position_of(j) > f.after_position THEN 0 ELSE j.superseded_by END
      FROM found f
     WHERE j.id = ANY (ARRAY[f.id]) AND f.is_waiting AND NOT f.is_locked AND f.is_overtaken
)
SELECT f.is_overtaken, f.is_locked,
       coalesce(array_agg(f.id) FILTER (WHERE f.is_overtaken AND NOT f.is_locked AND f.attempts = 0
                                          AND f.status IN ('pending', 'blocked', 'dead')), '{}') AS dead_ids,
       coalesce(array_agg(f.id) FILTER (WHERE f.is_overtaken AND NOT f.is_locked AND f.attempts > 0), '{}') AS started_ids
  FROM found f
 GROUP BY f.ordinal, f.is_overtaken, f.is_locked
 ORDER BY f.ordinal
