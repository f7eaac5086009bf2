-- The ids of jobs with an idempotency key, among all unfinished and dead jobs and the newest `cap` of all. `complete`
-- says whether that was the whole table.
--
-- The key has no index on purpose, since every change of a job's status would write to it as well. Measured on 18 with
-- 200,000 jobs of 400 bytes, inserted, claimed and settled: 1,639 bytes of WAL per job instead of 1,287. Instead this
-- rare query reads more: its cost grows with the backlog and the dead letters.
--
-- locks   none.
-- index   job_pkey from its end, job_due, job_running, job_lane, job_dead, job_unrouted. Each subquery states the order
--         of its index. Without it, a planner that expects many rows would scan the table.
-- order   id.
WITH newest AS MATERIALIZED (
    SELECT j.id, j.idempotency_key FROM outbox.job j ORDER BY j.id DESC LIMIT %(cap)s
),
found AS (
    SELECT n.id FROM newest n WHERE n.idempotency_key = %(key)s
     UNION
    (SELECT j.id FROM outbox.job j WHERE j.status = 'pending' AND j.idempotency_key = %(key)s
      ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id LIMIT %(most)s)
     UNION
    (SELECT j.id FROM outbox.job j WHERE j.status = 'running' AND j.idempotency_key = %(key)s
      ORDER BY j.destination, j.entity_key LIMIT %(most)s)
     UNION
    (SELECT j.id FROM outbox.job j WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.idempotency_key = %(key)s
      ORDER BY j.destination, j.entity_key, j.id LIMIT %(most)s)
     UNION
    (SELECT j.id FROM outbox.job j WHERE j.status = 'dead' AND j.idempotency_key = %(key)s
      ORDER BY j.destination, j.id LIMIT %(most)s)
     UNION
    (SELECT j.id FROM outbox.job j WHERE j.status = 'unrouted' AND j.idempotency_key = %(key)s
      ORDER BY j.id LIMIT %(most)s)
)
SELECT ARRAY(SELECT f.id FROM found f ORDER BY f.id LIMIT %(most)s) AS ids,
       (SELECT count(*) FROM newest) < %(cap)s AS complete
