-- Renumbers one batch of the destination's existing jobs during a backfill merge. Consumes the last `batch_size` rows
-- of outbox.backfill_job below the position `before`, and gives a job its new id if it must follow a copied job of the
-- same entity. Returns the lowest position consumed, or null if no rows remain. A batch ends early after 32 MB of payloads.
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
    SELECT s.job_id, s.position, behind.bytes
      FROM scanned s
      JOIN outbox.backfill b ON b.destination = %(destination)s
      LEFT JOIN LATERAL (
           SELECT coalesce(outbox.content_bytes(j.payload, j.body, j.uncompressed_bytes), 0) AS bytes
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
taken AS MATERIALIZED (
    SELECT c.job_id, c.position, c.bytes IS NOT NULL AS moves
      FROM (SELECT j.*, sum(j.bytes) OVER (ORDER BY j.position DESC) AS bytes_so_far FROM evaluated j) c
     WHERE coalesce(c.bytes_so_far, 0) < 32000000
),
deleted AS (
    DELETE FROM outbox.backfill_job n WHERE n.job_id = ANY (ARRAY(SELECT t.position FROM taken t))
)
SELECT (SELECT min(t.position) FROM taken t),
       outbox.move_jobs(%(destination)s, ARRAY(SELECT t.job_id FROM taken t WHERE t.moves), %(actor)s)
