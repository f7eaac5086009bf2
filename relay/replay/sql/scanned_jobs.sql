-- The batch of finished jobs that replay_scan.sql describes. IS TRUE keeps job_finished out of the plan for `ids`. This
-- file is a fragment.
(SELECT \ir scanned_columns.sql
   FROM outbox.job k
  WHERE %(ids)s::bigint[] IS NULL AND k.status IN ('done', 'discarded')
    AND k.finished_at > %(after)s::timestamptz AND k.finished_at <= %(until)s::timestamptz
  ORDER BY k.finished_at
  FETCH FIRST (%(batch_size)s::bigint) ROWS WITH TIES)
 UNION ALL
SELECT \ir scanned_columns.sql
  FROM outbox.job k
 WHERE k.id = ANY (%(ids)s::bigint[])
   AND (k.finished_at > %(after)s::timestamptz AND k.finished_at <= %(until)s::timestamptz) IS TRUE
