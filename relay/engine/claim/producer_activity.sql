-- Measures producer activity while NOTIFY is off. Returns the estimated number of transactions that inserted jobs with
-- an id above `after_id`, the current highest job id, the oldest open transaction id and the next transaction id.
--
-- Jobs inserted by one transaction share a created_at, so the newest 100 jobs give the average number of jobs per
-- transaction. If none of them is visible, the estimate assumes one job per transaction. If `after_id` is null, the
-- statement counts the transactions among those 100 jobs that began in the last second.
--
-- locks   None.
-- index   job_pkey, for at most 100 ids.
SELECT CASE WHEN %(after_id)s::bigint IS NULL THEN newest.recent
            ELSE greatest(s.last_value - %(after_id)s::bigint, 0) * newest.commits_per_job
       END AS commits,
       s.last_value AS last_id,
       pg_snapshot_xmin(pg_current_snapshot())::text::bigint AS oldest_transaction,
       pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS next_transaction
  FROM outbox.job_id_seq s
 CROSS JOIN LATERAL (
       SELECT coalesce(count(DISTINCT j.created_at)::float8 / nullif(count(*), 0), 1) AS commits_per_job,
              count(DISTINCT j.created_at) FILTER (WHERE j.created_at > now() - interval '1 s') AS recent
         FROM outbox.job j
        WHERE j.id > greatest(%(after_id)s::bigint, s.last_value - 100) AND j.id <= s.last_value
       ) newest
