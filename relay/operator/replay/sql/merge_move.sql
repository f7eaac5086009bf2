-- Moves one batch of the destination's existing jobs during a backfill merge. Consumes the last `batch_size` rows of
-- outbox.backfill_job below the position `before`, and gives a job its new position if it must follow a copied job of
-- the same entity. Returns the lowest position consumed, or null if no rows remain.
--
-- Jobs are moved from last to first. This keeps the destination's own jobs in order after every batch, and ensures
-- that a blocked job never becomes the first job of its lane (the entity's queue).
--
-- locks   the backfill's row, after merge_lock.sql; the moved jobs, waiting if they are locked.
-- index   backfill_job_pkey; changed_position_pkey; job_pkey; job_lane.
-- order   position, descending.
WITH scanned AS MATERIALIZED (
    SELECT n.job_id AS position, n.new_id,
           coalesce((SELECT m.job_id FROM outbox.changed_position m WHERE m.position = n.job_id), n.job_id) AS job_id
      FROM outbox.backfill_job n
     WHERE n.job_id < %(before)s::bigint AND (n.destination = %(destination)s::text) IS TRUE
     ORDER BY n.job_id DESC
     LIMIT %(batch_size)s
),
evaluated AS MATERIALIZED (
    SELECT s.job_id, behind.moves
      FROM scanned s
      JOIN outbox.backfill b ON b.destination = %(destination)s
      LEFT JOIN LATERAL (
           SELECT true AS moves
             FROM outbox.job j
            CROSS JOIN LATERAL (
                  SELECT k.destination, k.entity_key, k.id
                    FROM outbox.job k
                   WHERE k.holds_lane AND k.entity_key IS NOT NULL
                     AND (k.destination, k.entity_key, k.id) >= (j.destination, j.entity_key, b.next_id)
                   ORDER BY k.destination, k.entity_key, k.id
                   LIMIT 1
                  ) first
            WHERE j.id = s.job_id AND s.position < b.next_id AND j.entity_key IS NOT NULL AND j.status <> 'discarded'
              AND (first.destination, first.entity_key) = (j.destination, j.entity_key) AND first.id < s.new_id
            LIMIT 1
           ) behind ON true
),
deleted AS (
    DELETE FROM outbox.backfill_job n WHERE n.job_id = ANY (ARRAY(SELECT s.position FROM scanned s))
)
SELECT (SELECT min(s.position) FROM scanned s),
       outbox.move_jobs(%(destination)s, ARRAY(SELECT e.job_id FROM evaluated e WHERE e.moves), %(actor)s)
