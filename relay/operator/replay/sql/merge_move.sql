-- Takes the last `batch_size` notes of a merge before the id `before`, and moves each of their jobs that has to follow a
-- copy in its lane. Returns the lowest id taken; null if there was none. It takes fewer after 32 MB of content.
--
-- Later jobs move first. So the destination's own jobs are in order after every step, and no lane gets a blocked job as
-- its holder.
--
-- locks   the backfill's row, after merge_lock.sql; the moved jobs, waited for.
-- index   backfill_job_pkey; job_pkey; job_lane.
-- order   id, descending.
WITH scanned AS MATERIALIZED (
    SELECT n.job_id, n.new_id
      FROM outbox.backfill_job n
     WHERE n.job_id < %(before)s::bigint AND (n.destination = %(destination)s::text) IS TRUE
     ORDER BY n.job_id DESC
     LIMIT %(batch_size)s
),
judged AS MATERIALIZED (
    SELECT s.job_id, behind.bytes
      FROM scanned s
      JOIN outbox.backfill b ON b.destination = %(destination)s
      LEFT JOIN LATERAL (
           SELECT coalesce(pg_column_size(j.payload), pg_column_size(j.body), 0) AS bytes
             FROM outbox.job j
            CROSS JOIN LATERAL (
                  SELECT k.destination, k.entity_key, k.id
                    FROM outbox.job k
                   WHERE k.holds_lane AND k.entity_key IS NOT NULL
                     AND (k.destination, k.entity_key, k.id) >= (j.destination, j.entity_key, b.next_id)
                   ORDER BY k.destination, k.entity_key, k.id
                   LIMIT 1
                  ) first
            WHERE j.id = s.job_id AND s.job_id < b.next_id AND j.entity_key IS NOT NULL AND j.status <> 'discarded'
              AND (first.destination, first.entity_key) = (j.destination, j.entity_key) AND first.id < s.new_id
            LIMIT 1
           ) behind ON true
),
taken AS MATERIALIZED (
    SELECT c.job_id, c.bytes IS NOT NULL AS moves
      FROM (SELECT j.*, sum(j.bytes) OVER (ORDER BY j.job_id DESC) AS bytes_so_far FROM judged j) c
     WHERE coalesce(c.bytes_so_far, 0) < 32000000
),
forgotten AS (
    DELETE FROM outbox.backfill_job n WHERE n.job_id = ANY (ARRAY(SELECT t.job_id FROM taken t))
)
SELECT (SELECT min(t.job_id) FROM taken t),
       outbox.move_jobs(%(destination)s, ARRAY(SELECT t.job_id FROM taken t WHERE t.moves), %(actor)s)
