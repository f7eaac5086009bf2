-- Returns the first `limit` jobs of a lane: the ordered queue of one entity at one endpoint.
--
-- locks   none.
-- index   job_lane. The row comparison matches no other index, which forces this plan.
-- order   id.
SELECT j.id
  FROM outbox.job j
 WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = %(name)s::text
   AND (j.entity_key, j.id) > (%(entity_key)s::text, 0) AND j.entity_key <= %(entity_key)s::text
 ORDER BY j.entity_key, j.id
 LIMIT %(limit)s
