-- For each job in `ids`, counts the other jobs that wait in its lane (same destination and entity key), up to `cap`.
-- Returns rows only for jobs that are still in a lane: they have an entity key, and `holds_lane` is true.
--
-- For a running job, jobs with a lower position are counted too: a late commit or a redrive can add them to the lane.
--
-- locks   none.
-- index   job_pkey, then job_lane. Without IS TRUE, the planner may scan all of job_lane to find the jobs.
--         Below the cap, changed_position_entity finds the jobs that have moved behind the job.
SELECT j.id, b.jobs
  FROM outbox.job j
 CROSS JOIN LATERAL (
       SELECT count(*)::integer AS jobs
         FROM (SELECT
                 FROM outbox.job k
                WHERE k.holds_lane AND k.entity_key IS NOT NULL
                  AND k.destination = j.destination AND k.entity_key = j.entity_key
                  AND k.id > CASE j.status WHEN 'running' THEN 0 ELSE outbox.position_of(j) END AND k.id <> j.id
                UNION ALL
               SELECT
                 FROM outbox.changed_position m
                WHERE j.status <> 'running' AND m.entity_hash <= hashtextextended(j.entity_key, 0)
                  AND (m.entity_hash, m.position) > (hashtextextended(j.entity_key, 0), outbox.position_of(j))
                  AND m.job_id < outbox.position_of(j)
                  AND (SELECT k.holds_lane AND k.relay_sequence = m.position AND k.destination = j.destination
                              AND k.entity_key = j.entity_key
                         FROM outbox.job k
                        WHERE k.id = m.job_id)
                LIMIT %(cap)s) c
       ) b
 WHERE j.id = ANY (%(ids)s::bigint[]) AND (j.holds_lane AND j.entity_key IS NOT NULL) IS TRUE
