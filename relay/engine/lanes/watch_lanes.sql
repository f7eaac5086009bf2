-- A fragment that follows a CTE `outlasting`, whose jobs (id, destination, entity_key) retention may keep longer than
-- newer jobs of their lanes. Gives each lane a row in outbox.pruned_lane, which makes outbox.record_deletions record
-- the deletion of those newer jobs. The rows are locked in key order, as in that function.
watched AS (
    INSERT INTO outbox.pruned_lane AS p (entity_hash, destination, deleted_id, last_id)
    SELECT hashtextextended(o.entity_key, 0), o.destination, 0, max(o.id)
      FROM outlasting o
     WHERE o.entity_key IS NOT NULL
     GROUP BY 1, 2
     ORDER BY 1, 2
        ON CONFLICT (entity_hash, destination) DO UPDATE SET last_id = greatest(p.last_id, excluded.last_id)
)
