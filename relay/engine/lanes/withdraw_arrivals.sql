-- Makes the overtaken jobs `ids` dead letters that do not block their lanes, and returns them. Skips a job that has
-- started. Runs between lock_lanes.sql and settle_lanes.sql in one transaction; discard.sql explains why.
--
-- The jobs in `copy_ids` got their ids from routing, so a newer job can have a lower id. `superseded_by = 0` records
-- that, for the statements that otherwise rely on id order: redrives, resends and backfills.
--
-- locks   the jobs, after the holders of their lanes.
-- index   job_pkey.
-- order   none needed, because the lanes are locked.
UPDATE outbox.job j
   SET status = 'dead', holds_lane = false, finished_at = now(), locked_by = NULL, locked_until = NULL,
       superseded_by = CASE WHEN j.id = ANY (%(copy_ids)s::bigint[]) THEN 0 ELSE j.superseded_by END
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.status IN ('pending', 'blocked') AND j.attempts = 0) IS TRUE
RETURNING j.id
