-- Scans `limit` jobs after the id `after`, and returns those created more than `age_s` ago. `expired` is true for an
-- endpoint's job that is waiting or dead and has exceeded that age. A scheduled job's age counts from its scheduled
-- time, and a redriven or replayed job's age from `run_at`.
--
-- Old jobs have low ids, and retention deletes the finished ones. Scanning by id therefore finds the expired jobs
-- without one query per endpoint.
--
-- locks   none; discard_waiting.sql checks the status again.
-- index   job_pkey.
-- order   id.
SELECT j.id, j.destination, j.entity_key,
       (starts_with(j.destination, 'ep.') AND j.status IN ('pending', 'blocked', 'dead')
        AND CASE WHEN j.revived THEN j.run_at ELSE coalesce(j.scheduled_at, j.created_at) END < b.before) IS TRUE
           AS expired
  FROM (SELECT now() - %(age_s)s::float8 * interval '1 s') AS b (before)
 CROSS JOIN (SELECT k.id, k.destination, k.entity_key, k.status, k.revived, k.run_at, k.scheduled_at, k.created_at
               FROM outbox.job k
              WHERE k.id > %(after)s::bigint
              ORDER BY k.id
              LIMIT %(limit)s) j
 WHERE j.created_at < b.before
 ORDER BY j.id
