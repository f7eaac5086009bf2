-- Deletes dead letters past their retention, if the operator has set one. Deletes nothing if a backfill has started
-- since old_dead.sql selected them.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction, for the reason in discard.sql. Only the lanes of
-- `holding_ids` are locked, the jobs that blocked their lane. The others do not affect a lane.
--
-- locks   the rows, after their lanes' holders. Their status is checked again.
-- index   job_pkey. Without IS TRUE a planner may choose an index of dead letters; see skip_dead_holders.sql.
-- order   none needed: the holders are locked already.
DELETE FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status = 'dead') IS TRUE
   AND (j.finished_at < now() - %(age_s)s::float8 * interval '1 s') IS TRUE
   AND (NOT j.holds_lane OR j.id = ANY (%(holding_ids)s::bigint[])) IS TRUE
   AND outbox.needed_since() > '-infinity'
RETURNING j.destination
