-- Calls outbox.advance_ids to move the sequences past every id that may have been used. Returns the last job id that
-- was issued (`from_id`), the id after which new ids continue (`to_id`), and whether the existing ids were already
-- above the clock-based target.
--
-- locks   the advisory lock that a backfill takes to reserve ids, until commit. Producers and replicas are not blocked.
-- index   the last row of job_pkey, attempt_pkey, operation_pkey, operation_job and replay_pkey.
SELECT a.from_id, a.to_id, a.ahead FROM outbox.advance_ids(%(past)s::bigint) AS a
