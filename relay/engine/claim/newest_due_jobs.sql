-- The newest due job of each of these destinations, if it has become due within the last `within_s` seconds. Only first
-- attempts count, unless `retries` is set. Returns its range, and the position before it.
--
-- A job that is released, or whose probe has failed, moves to the end of its range. So the newest job is the one with
-- the highest id among the last 512 of each range. With default settings, a replica releases at most 256.
--
-- locks   none.
-- index   job_due, backwards from now in each range.
-- order   none.
SELECT n.destination, j.priority, j.retries, j.run_at, j.id - 1 AS id
  FROM unnest(%(destinations)s::text[], %(retries)s::boolean[], %(within_s)s::float8[]) AS n (destination, retries, within_s)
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
