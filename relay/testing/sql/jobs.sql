-- Returns the jobs that are newer than the result of job_watermark.sql, each with the reason of its last failure. An attempt
-- from before the job belongs to a truncated job with the same id. With `discarded`, it returns only the jobs of
-- that topic that a rule has discarded.
--
-- locks   none.
-- index   attempt_pkey; none for the jobs.
-- order   id.
SELECT j.id, j.topic, j.status, j.destination,
       (SELECT a.detail
          FROM outbox.attempt a
         WHERE a.job_id = j.id AND a.failed_at >= j.created_at
         ORDER BY a.claim DESC
         LIMIT 1),
       j.entity_key, j.discard_reason, j.superseded_by, j.tenant
  FROM outbox.job j
 WHERE (j.id > %(newest_id)s OR j.created_at > %(newest_at)s)
   AND (%(discarded)s::text IS NULL OR (j.topic = %(discarded)s AND j.discard_reason IS NOT NULL))
 ORDER BY j.id
