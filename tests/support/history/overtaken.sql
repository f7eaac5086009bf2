-- Finds claims that violated lane order: the claiming statement could see an earlier, unfinished job in the same
-- lane. A job counts as finished once it stops holding its lane, which includes a dead letter with `on_dead: skip`.
-- A job settled in the claim's own transaction, as in a chained start, is also finished. Claims of jobs that were
-- redriven out of order are exempt.
WITH begun AS (
    SELECT h.job_id, h.position, h.destination, h.entity_key, h.xid, h.seen, h.at
      FROM chaos.history h
     WHERE h.status = 'running' AND h.entity_key IS NOT NULL AND NOT h.redrive
),
inserted AS (
    SELECT h.job_id, h.position, h.destination, h.entity_key, h.xid
      FROM chaos.history h
     WHERE h.was IS NULL AND h.entity_key IS NOT NULL
)
SELECT b.job_id, b.destination, b.entity_key, l.job_id AS earlier_id, b.at
  FROM begun b
  JOIN inserted l ON l.destination = b.destination AND l.entity_key = b.entity_key AND l.position < b.position
 WHERE pg_visible_in_snapshot(l.xid, b.seen)
   AND NOT EXISTS (SELECT
                     FROM chaos.history f
                    WHERE f.job_id = l.job_id AND NOT f.holds_lane
                      AND (f.xid = b.xid OR pg_visible_in_snapshot(f.xid, b.seen)))
