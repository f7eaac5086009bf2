-- Returns up to `limit` dead jobs that still block their lane. The caller passes destinations with `on_dead: skip`.
--
-- locks   None. skip_dead_holders.sql rechecks the rows.
-- index   job_standing.
SELECT j.id, j.destination, j.entity_key
  FROM outbox.job j
 WHERE j.status = 'dead' AND j.destination = ANY (%(destinations)s::text[]) AND j.holds_lane
 LIMIT %(limit)s
