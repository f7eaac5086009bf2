-- The lanes that have waited longest: the holder, why it does not finish, and the number of jobs behind it.
--
-- Walks from lane to lane in job_lane, at most `max_lanes` lanes of each destination, so that no destination hides another.
-- Dead holders are looked up separately, since they need a person. The lanes of the jobs in `late_ids` are added, which
-- a full count has found to be the latest. Lanes with a dead holder or with jobs behind the holder remain, and `show` of
-- them are returned, or all if that is null. Dead holders and the others take turns in the result, and so do the
-- destinations. Dead holders with nothing behind them come last, since `followed` is null for them.
-- Jobs behind a holder are counted up to `cap`. A retired destination is reported as the reason only if `retired` is
-- true.
--
-- The walk passes the dead entries of all lanes. A caller that knows the lanes from a mark
-- (relay/engine/vacuum/watermarks.py) gives the id of each lane's first job in `first_ids`, which replaces the walk
-- except for the destinations that the mark has `left_out`.
--
-- locks   none.
-- index   job_lane, one step per lane; job_standing; job_running for holders that run out of order; job_pkey;
--         destination_pkey.
-- order   the holder's age, oldest first.
WITH RECURSIVE step AS (
    SELECT 1 AS number, n.destination, n.entity_key, n.id
      FROM unnest(%(destinations)s::text[]) AS p (destination)
     CROSS JOIN LATERAL (
           SELECT j.destination, j.entity_key, j.id
             FROM outbox.job j
            WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = p.destination
            ORDER BY j.destination, j.entity_key, j.id
            LIMIT 1
           ) n
     WHERE %(first_ids)s::bigint[] IS NULL OR p.destination = ANY (%(left_out)s::text[])
     UNION ALL
    SELECT s.number + 1, n.destination, n.entity_key, n.id
      FROM step s
     CROSS JOIN LATERAL (
           SELECT j.destination, j.entity_key, j.id
             FROM outbox.job j
            WHERE j.holds_lane AND j.entity_key IS NOT NULL
              AND j.destination = s.destination AND j.entity_key > s.entity_key
            ORDER BY j.destination, j.entity_key, j.id
            LIMIT 1
           ) n
     WHERE s.number < %(max_lanes)s
),
lane AS MATERIALIZED (
    -- A lane that was found both ways keeps the lower id.
    SELECT DISTINCT ON (f.destination, f.entity_key) f.destination, f.entity_key, f.id
      FROM (SELECT s.destination, s.entity_key, s.id FROM step s
             UNION ALL
            SELECT g.destination, g.entity_key, g.id
              FROM unnest(%(first_ids)s::bigint[]) AS i (id)
             CROSS JOIN LATERAL (
                   SELECT j.destination, j.entity_key, j.id
                     FROM outbox.job j
                    WHERE j.id = i.id AND j.holds_lane IS TRUE
                    LIMIT 1
                   ) g
             UNION ALL
            SELECT l.destination, l.entity_key, h.id
              FROM unnest(%(late_ids)s::bigint[]) AS i (id)
             CROSS JOIN LATERAL (SELECT j.destination, j.entity_key FROM outbox.job j WHERE j.id = i.id LIMIT 1) l
             CROSS JOIN LATERAL (
                   SELECT j.id
                     FROM outbox.job j
                    WHERE j.holds_lane AND j.entity_key IS NOT NULL
                      AND (j.destination, j.entity_key, j.id) > (l.destination, l.entity_key, 0)
                      AND j.destination = l.destination AND j.entity_key <= l.entity_key
                    ORDER BY j.destination, j.entity_key, j.id
                    LIMIT 1
                   ) h
             UNION ALL
            SELECT d.destination, d.entity_key, d.id
              FROM unnest(%(destinations)s::text[]) AS p (destination)
             CROSS JOIN LATERAL (
                   SELECT j.destination, j.entity_key, j.id
                     FROM outbox.job j
                    WHERE j.status = 'dead' AND j.holds_lane AND j.destination = p.destination
                    ORDER BY j.id
                    LIMIT %(max_lanes)s
                   ) d) f
     ORDER BY f.destination, f.entity_key, f.id
),
candidate AS MATERIALIZED (
    -- LIMIT keeps each look-up at one index step per lane, whatever the planner estimates.
    SELECT s.destination, s.entity_key, h.*, l.followed,
           row_number() OVER (PARTITION BY s.destination, h.status = 'dead' ORDER BY l.followed, h.since) AS place
      FROM lane s
     CROSS JOIN LATERAL (
           SELECT coalesce((SELECT r.id
                              FROM outbox.job r
                             WHERE r.status = 'running' AND r.destination = s.destination AND r.entity_key = s.entity_key
                             LIMIT 1), s.id) AS holder_id,
                  (SELECT true
                     FROM outbox.job f
                    WHERE f.holds_lane AND f.entity_key IS NOT NULL
                      AND f.destination = s.destination AND f.entity_key = s.entity_key AND f.id > s.id
                    LIMIT 1) AS followed
           ) l
     CROSS JOIN LATERAL (
           SELECT j.id, j.status, j.attempts, j.run_at, coalesce(j.scheduled_at, j.created_at) AS since
             FROM outbox.job j
            WHERE j.id = l.holder_id
            LIMIT 1
           ) h
     WHERE h.status = 'dead' OR l.followed
),
waiting AS MATERIALIZED (
    SELECT c.*
      FROM candidate c
     ORDER BY row_number() OVER (PARTITION BY c.status = 'dead' ORDER BY c.followed, c.place, c.since), c.since
     LIMIT %(show)s
)
SELECT w.destination, w.entity_key, w.id AS holder,
       CASE WHEN w.status = 'dead' THEN 'dead'
            WHEN w.status = 'running' THEN 'running'
            -- First, since a job of a retired destination is sent only by a replica that still has the destination.
            WHEN %(retired)s::boolean AND d.retired_at IS NOT NULL THEN 'retired'
            WHEN d.paused_at IS NOT NULL THEN 'paused'
            WHEN w.run_at > now() AND w.attempts > 0 THEN 'backoff'
            WHEN w.run_at > now() THEN 'scheduled'
            ELSE 'due' END AS why,
       behind.jobs AS behind,
       -- A holder that is scheduled for later does not wait yet.
       greatest(extract(epoch FROM now() - w.since)::float8, 0) AS age_s
  FROM waiting w
  LEFT JOIN outbox.destination d ON d.name = w.destination
 CROSS JOIN LATERAL (
       SELECT count(*)::integer AS jobs
         FROM (SELECT
                 FROM outbox.job f
                WHERE f.holds_lane AND f.entity_key IS NOT NULL
                  AND f.destination = w.destination AND f.entity_key = w.entity_key AND f.id <> w.id
                LIMIT %(cap)s) c
       ) behind
 ORDER BY w.since
