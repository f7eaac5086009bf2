-- How busy the producers are while they send no NOTIFY: about how many transactions have inserted jobs above
-- `after_id`, the highest id by now, and the ids of the oldest open transaction and of the next one.
--
-- The jobs of one transaction have the same created_at, so the newest hundred show how many jobs a transaction inserts.
-- If none of them can be seen, each job counts as a transaction. Without `after_id`, the transactions among those
-- hundred count that have begun within the last second.
--
-- locks   none.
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
