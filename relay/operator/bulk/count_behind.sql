-- Counts the jobs that wait in the lane behind each of these jobs, up to `cap`. Returns only jobs with `holds_lane`.
--
-- A job with a lower id can enter the lane while this one runs, by a late commit or a redrive. It waits too.
--
-- locks   none.
-- index   job_pkey, then job_lane.
SELECT j.id, b.jobs
  FROM outbox.job j
 CROSS JOIN LATERAL (
       SELECT count(*)::integer AS jobs
         FROM (SELECT
                 FROM outbox.job k
                WHERE k.holds_lane AND k.entity_key IS NOT NULL
                  AND k.destination = j.destination AND k.entity_key = j.entity_key
                  AND k.id > CASE j.status WHEN 'running' THEN 0 ELSE j.id END AND k.id <> j.id
                LIMIT %(cap)s) c
       ) b
 WHERE j.id = ANY (%(ids)s::bigint[]) AND j.holds_lane AND j.entity_key IS NOT NULL
