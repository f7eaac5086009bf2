-- Returns the lanes that have waited longest. A lane is one entity's jobs for one destination, and its holder is the
-- job that the rest of the lane waits for. Each row has the holder, the reason it is unfinished (`why`), and the number
-- of jobs behind it, up to `cap`. The reasons `retired` and `unlisted` are reported only if `detailed` is true.
--
-- Candidate lanes come from three sources:
--
-- - A skip scan of job_lane, limited to `max_lanes` per destination so that one destination cannot crowd out the rest.
-- - A separate lookup of holders that are dead letters, because those need an operator's attention.
-- - The lanes of the jobs in `late_ids`, which the full count found to be the most delayed.
--
-- A candidate qualifies if its holder is dead or has jobs behind it. Up to `show` lanes are returned, or all if `show`
-- is null. They are picked alternately from dead and other holders, and round-robin across destinations. Dead holders
-- with no jobs behind them are picked last, because their `followed` is null.
--
-- The skip scan has to read past dead tuples. To avoid that, a caller that has listed the lanes from a watermark
-- (relay/engine/vacuum/watermarks.py) passes each lane's lowest id in `first_ids`. The skip scan then runs only for the
-- destinations in `left_out`, which the watermark does not cover.
--
-- locks   none.
-- index   job_lane, one lookup per lane; job_standing; job_running for holders that run out of order; job_pkey;
--         destination_pkey; parked_job_pkey.
-- order   the holder's age, oldest first.
WITH RECURSIVE step AS (
    SELECT 1 AS number, n.destination, n.entity_key, n.id, n.relay_sequence
      FROM unnest(%(destinations)s::text[]) AS p (destination)
     CROSS JOIN LATERAL (
           SELECT j.destination, j.entity_key, j.id, j.relay_sequence
             FROM outbox.job j
            WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = p.destination
            ORDER BY j.destination, j.entity_key, j.id
            LIMIT 1
           ) n
     WHERE %(first_ids)s::bigint[] IS NULL OR p.destination = ANY (%(left_out)s::text[])
     UNION ALL
    SELECT s.number + 1, n.destination, n.entity_key, n.id, n.relay_sequence
      FROM step s
     CROSS JOIN LATERAL (
           SELECT j.destination, j.entity_key, j.id, j.relay_sequence
             FROM outbox.job j
            WHERE j.holds_lane AND j.entity_key IS NOT NULL
              AND j.destination = s.destination AND j.entity_key > s.entity_key
            ORDER BY j.destination, j.entity_key, j.id
            LIMIT 1
           ) n
     WHERE s.number < %(max_lanes)s
),
lane AS MATERIALIZED (
    -- If several sources found the same lane, keep the row with the lowest job id.
    SELECT DISTINCT ON (f.destination, f.entity_key) f.destination, f.entity_key, f.id, f.relay_sequence
      FROM (SELECT s.destination, s.entity_key, s.id, s.relay_sequence FROM step s
             UNION ALL
            SELECT g.destination, g.entity_key, g.id, g.relay_sequence
              FROM unnest(%(first_ids)s::bigint[]) AS i (id)
             CROSS JOIN LATERAL (
                   SELECT j.destination, j.entity_key, j.id, j.relay_sequence
                     FROM outbox.job j
                    WHERE j.id = i.id AND j.holds_lane IS TRUE
                    LIMIT 1
                   ) g
             UNION ALL
            SELECT l.destination, l.entity_key, h.id, h.relay_sequence
              FROM unnest(%(late_ids)s::bigint[]) AS i (id)
             CROSS JOIN LATERAL (SELECT j.destination, j.entity_key FROM outbox.job j WHERE j.id = i.id LIMIT 1) l
             CROSS JOIN LATERAL (
                   SELECT j.id, j.relay_sequence
                     FROM outbox.job j
                    WHERE j.holds_lane AND j.entity_key IS NOT NULL
                      AND (j.destination, j.entity_key, j.id) > (l.destination, l.entity_key, 0)
                      AND j.destination = l.destination AND j.entity_key <= l.entity_key
                    ORDER BY j.destination, j.entity_key, j.id
                    LIMIT 1
                   ) h
             UNION ALL
            SELECT d.destination, d.entity_key, d.id, d.relay_sequence
              FROM unnest(%(destinations)s::text[]) AS p (destination)
             CROSS JOIN LATERAL (
                   SELECT j.destination, j.entity_key, j.id, j.relay_sequence
                     FROM outbox.job j
                    WHERE j.status = 'dead' AND j.holds_lane AND j.destination = p.destination
                    ORDER BY j.id
                    LIMIT %(max_lanes)s
                   ) d) f
     ORDER BY f.destination, f.entity_key, f.id
),
candidate AS MATERIALIZED (
    -- The LIMITs force one index lookup per lane, regardless of the planner's estimates.
    SELECT s.destination, s.entity_key, h.*, l.followed,
           row_number() OVER (PARTITION BY s.destination, h.status = 'dead' ORDER BY l.followed, h.since) AS place
      FROM lane s
     CROSS JOIN LATERAL (
           SELECT coalesce((SELECT r.id
                              FROM outbox.job r
                             WHERE r.status = 'running' AND r.destination = s.destination
                               AND r.entity_key = s.entity_key
                             LIMIT 1),
                           (SELECT \ir holder_id.sql FROM (SELECT s.*) j)) AS holder_id,
                  (SELECT true
                     FROM outbox.job f
                    WHERE f.holds_lane AND f.entity_key IS NOT NULL
                      AND f.destination = s.destination AND f.entity_key = s.entity_key AND f.id > s.id
                    LIMIT 1) AS followed
           ) l
     CROSS JOIN LATERAL (
           SELECT j.id, j.status, j.attempts, j.run_at, j.topic, j.claims,
                  coalesce(j.scheduled_at, j.created_at) AS since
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
            -- Takes precedence over the reasons below, because a retired destination's jobs are sent only by a replica
            -- that is still configured with that destination.
            WHEN %(detailed)s::boolean AND d.retired_at IS NOT NULL THEN 'retired'
            WHEN d.paused_at IS NOT NULL THEN 'paused'
            WHEN %(detailed)s::boolean AND (SELECT \ir job_is_parked.sql FROM (SELECT w.*) k) THEN 'unlisted'
            WHEN w.run_at > now() AND w.attempts > 0 THEN 'backoff'
            WHEN w.run_at > now() THEN 'scheduled'
            ELSE 'due' END AS why,
       behind.jobs AS behind,
       -- A holder that is scheduled for the future would have a negative age, so clamp the age to 0.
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
