-- Dead jobs that block their lane, at most `limit`, of destinations whose policy is now `skip`.
--
-- locks   none; skip_dead_holders.sql checks again.
-- index   job_standing.
SELECT j.id, j.destination, j.entity_key
  FROM outbox.job j
 WHERE j.status = 'dead' AND j.destination = ANY (%(destinations)s::text[]) AND j.holds_lane
 LIMIT %(limit)s
