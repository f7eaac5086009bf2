-- Stores the responses of the jobs that settle.sql has just marked as done in this transaction. It is a separate
-- statement so that batches without `store_responses` cost nothing extra. A resent job's response is replaced.
--
-- fence   Relies on settle.sql, which sets `finished_at` to this transaction's time and `run_at` to the attempt's start
--         only if the fencing token matches. `run_at` distinguishes two attempts in one batch that have the same
--         `claims` because a crash lost a claim. No response is stored for a job that settle.sql deleted.
-- locks   The response rows. Every writer locks the job first, as settle.sql has done, so this statement never waits.
-- index   job_pkey and response_pkey.
-- order   By id.
INSERT INTO outbox.response (job_id, delivered_at, body)
SELECT DISTINCT ON (r.id) r.id, now(), r.body
  FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(delays_s)s::float8[], %(bodies)s::bytea[])
       AS r (id, claims, delay_s, body)
 WHERE (SELECT j.status = 'done' AND j.claims = r.claims AND j.finished_at = now()
               AND j.run_at = now() + r.delay_s * interval '1 s'
          FROM outbox.job j
         WHERE j.id = r.id)
 ORDER BY r.id
    ON CONFLICT (job_id) DO UPDATE SET delivered_at = excluded.delivered_at, body = excluded.body
