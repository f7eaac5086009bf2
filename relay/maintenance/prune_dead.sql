-- Deletes dead letters that are past their retention, if one is configured. Deletes nothing if a backfill has started
-- since old_dead.sql selected them.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction; discard.sql explains why. `holding_ids` are the
-- jobs that were blocking their lane, and only their lanes are locked. Deleting the other jobs affects no lane.
--
-- locks   the jobs, after the first job (holder) of each lane. Their status is rechecked.
-- index   job_pkey. Without IS TRUE, the planner may choose an index of dead letters; see skip_dead_holders.sql.
-- order   none needed, because the jobs that block a lane are already locked.
DELETE FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead') IS TRUE
   AND (j.finished_at < now() - %(age_s)s::float8 * interval '1 s') IS TRUE
   AND (NOT j.holds_lane OR j.id = ANY (%(holding_ids)s::bigint[])) IS TRUE
   AND outbox.needed_since() > '-infinity'
RETURNING j.destination
