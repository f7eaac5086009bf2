-- Counts up to `cap` of the jobs that replay_scan.sql would scan between `since` and `until`.
--
-- locks   none.
-- index   job_finished.
-- order   finished_at.
SELECT count(*)
  FROM (SELECT
          FROM outbox.job j
         WHERE j.status IN ('done', 'discarded')
           AND j.finished_at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz
         ORDER BY j.finished_at
         LIMIT %(cap)s) j
