-- Counts the running jobs that match a JobQuery, up to `cap`.
--
-- locks   none.
-- index   job_running, which has one row per in-flight request; attempt_pkey.
SELECT count(*)::integer
  FROM (SELECT
          FROM outbox.job j
         WHERE j.status = 'running'
           AND (\ir job_filter.sql) IS TRUE
         LIMIT %(cap)s) c
