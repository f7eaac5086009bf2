-- Stops dead jobs from blocking their lanes, after the destination's `on_dead` has changed from `block` to `skip`.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction. discard.sql explains why.
--
-- locks   The given jobs, after their lanes are locked. Their status is rechecked.
-- index   job_pkey. IS TRUE stops the planner from choosing the dead-letter index and scanning all of it.
-- order   None, because the lanes are already locked.
UPDATE outbox.job j
   SET holds_lane = false
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead' AND j.holds_lane) IS TRUE
RETURNING j.destination, j.entity_key
