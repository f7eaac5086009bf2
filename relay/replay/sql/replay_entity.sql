-- The ids of up to `batch_size` finished jobs of an entity. It needs the optional index; see entity_index.sql.
--
-- locks   none.
-- index   job_entity. A comparison of rows can only be read from that index.
-- order   id.
SELECT j.id
  FROM outbox.job j
 WHERE j.status IN ('done', 'discarded') AND j.entity_key IS NOT NULL
   AND (j.entity_key, j.id) > (%(entity_key)s::text, 0) AND j.entity_key <= %(entity_key)s::text
 ORDER BY j.entity_key, j.id
 LIMIT %(batch_size)s
