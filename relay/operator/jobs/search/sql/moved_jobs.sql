-- Returns the first `batch_size` moved jobs of an entity past the position `after`. A row can be stale, or
-- belong to another entity with the same hash, so the caller must check the job; see job_positions.sql.
--
-- locks   none.
-- index   changed_position_entity. BETWEEN stops the planner from choosing changed_position_pkey.
-- order   position, ascending or `descending`.
(SELECT m.job_id, m.position
   FROM outbox.changed_position m
  WHERE %(descending)s::boolean
    AND m.entity_hash BETWEEN hashtextextended(%(entity_key)s::text, 0) AND hashtextextended(%(entity_key)s::text, 0)
    AND (m.entity_hash, m.position) < (hashtextextended(%(entity_key)s::text, 0), %(after)s::bigint)
  ORDER BY m.entity_hash DESC, m.position DESC
  LIMIT %(batch_size)s::integer)
 UNION ALL
(SELECT m.job_id, m.position
   FROM outbox.changed_position m
  WHERE NOT %(descending)s::boolean
    AND m.entity_hash BETWEEN hashtextextended(%(entity_key)s::text, 0) AND hashtextextended(%(entity_key)s::text, 0)
    AND (m.entity_hash, m.position) > (hashtextextended(%(entity_key)s::text, 0), %(after)s::bigint)
  ORDER BY m.entity_hash, m.position
  LIMIT %(batch_size)s::integer)
