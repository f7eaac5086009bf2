-- Counts the jobs in `ids` by topic. Jobs that name their destination are omitted, because they need no subscription.
--
-- locks   none.
-- index   job_pkey.
-- order   none.
SELECT j.topic, count(*) AS jobs
  FROM outbox.job j
 WHERE j.id = ANY (%(ids)s::bigint[]) AND j.routed
 GROUP BY j.topic
