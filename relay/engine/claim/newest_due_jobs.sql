-- Finds each destination's newest due job, if it became due within the last `within_s` seconds. Retries are considered
-- only if `retries` is true. Returns the job's job_due range and the cursor position just before the job.
--
-- The last row of a range need not be the newest job, because an older job also moves to the end when it is returned
-- unsent or fails as the circuit breaker's trial request. The statement therefore takes the highest id among the last
-- 512 rows of each range. With default settings, a replica returns at most 256 unsent jobs at a time.
--
-- locks   None.
-- index   job_due, backward from now() in each range.
-- order   None.
SELECT n.destination, j.priority, j.retries, j.run_at, j.id - 1 AS id
  FROM unnest(%(destinations)s::text[], %(retries)s::boolean[], %(within_s)s::float8[])
       AS n (destination, retries, within_s)
 CROSS JOIN LATERAL (
       SELECT p.priority, k.retries, d.run_at, d.id
         FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
        CROSS JOIN unnest('{f,t}'::boolean[]) AS k (retries)
        CROSS JOIN LATERAL (
              SELECT d.run_at, d.id
                FROM outbox.job d
               WHERE d.status = 'pending' AND d.destination = n.destination
                 AND d.priority = p.priority AND (d.attempts > 0) = k.retries
                 AND d.run_at <= now() AND (n.retries OR NOT k.retries)
               ORDER BY d.run_at DESC, d.id DESC
               LIMIT 512
              ) d
        WHERE date_part('epoch', now()) - date_part('epoch', d.run_at) <= n.within_s
        ORDER BY d.id DESC
        LIMIT 1
       ) j
