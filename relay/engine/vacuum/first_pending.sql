-- What the poller reads in place of first_due.sql while vacuum is held back: the first pending row after a mark.
--
-- Every range of the `served` destinations is read from `since_s` on, or from its start if that is null. The ranges in
-- the arrays had an earlier row at the last poll, and are also read from there, so they can be returned twice.
--
-- Paused destinations are returned too, since their marks must stay in front of their rows.
--
-- locks   none.
-- index   job_due, one step for each range; destination_pkey.
-- order   none.
WITH range AS (
    SELECT s.destination, p.priority, k.retries, to_timestamp(%(since_s)s::float8) AS run_at, 0::bigint AS id
      FROM unnest(%(served)s::text[]) AS s (destination)
     CROSS JOIN unnest('{0,1,2,3}'::smallint[]) AS p (priority)
     CROSS JOIN unnest('{f,t}'::boolean[]) AS k (retries)
     UNION ALL
    SELECT *
      FROM unnest(%(destinations)s::text[], %(priorities)s::smallint[], %(retries)s::boolean[],
                  %(after_run_at)s::timestamptz[], %(after_id)s::bigint[])
)
SELECT r.destination, r.priority, r.retries, j.run_at, j.id,
       extract(epoch FROM j.run_at - now())::float8 AS due_in_s,
       (SELECT d.paused_at FROM outbox.destination d WHERE d.name = r.destination) IS NOT NULL AS paused
  FROM range r
 CROSS JOIN LATERAL (
       SELECT k.run_at, k.id
         FROM outbox.job k
        WHERE k.status = 'pending' AND k.destination = r.destination AND k.priority = r.priority
          AND (k.attempts > 0) = r.retries
          AND (k.run_at, k.id) > (coalesce(r.run_at, '-infinity'), r.id)
        ORDER BY k.run_at, k.id
        LIMIT 1
       ) j
