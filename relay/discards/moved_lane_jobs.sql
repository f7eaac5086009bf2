-- The first `batch_size` moved jobs in the lane of `c.entity_key`, from the position `c.from_position` to
-- `c.to_position`, whose ids are lower than `c.below_id`. This file is a fragment.
SELECT w.*
  FROM outbox.changed_position m
 CROSS JOIN LATERAL (
       SELECT \ir lane_job_columns.sql
         FROM outbox.job k
        WHERE k.id = m.job_id
          AND (k.holds_lane AND k.relay_sequence = m.position AND k.destination = %(destination)s::text
               AND k.entity_key = c.entity_key) IS TRUE
        LIMIT 1) w
 WHERE m.entity_hash = ANY (ARRAY[hashtextextended(c.entity_key, 0)]) AND m.job_id < c.below_id
   AND m.position BETWEEN c.from_position AND c.to_position
 ORDER BY m.entity_hash, m.position
 LIMIT %(batch_size)s
