-- The first `limit` jobs of a lane.
--
-- locks   none.
-- index   job_lane. A comparison of rows can only be read from that index.
-- order   id.
SELECT j.id
  FROM outbox.job j
 WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = %(name)s::text
   AND (j.entity_key, j.id) > (%(entity_key)s::text, 0) AND j.entity_key <= %(entity_key)s::text
 ORDER BY j.entity_key, j.id
 LIMIT %(limit)s
