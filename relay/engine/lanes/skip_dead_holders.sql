-- Makes dead jobs give up their lanes, after the destination's policy has changed from `block` to `skip`.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction, for the reason in discard.sql.
--
-- locks   the rows, after their lanes' holders. Their status is checked again.
-- index   job_pkey. Without IS TRUE a planner may choose the index of dead letters and read all of them.
-- order   none needed: the holders are locked already.
UPDATE outbox.job j
   SET holds_lane = false
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead' AND j.holds_lane) IS TRUE
RETURNING j.destination, j.entity_key
