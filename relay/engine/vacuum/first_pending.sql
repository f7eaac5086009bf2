-- Returns the first pending job after a watermark, for each index range (destination, priority and retry flag). The
-- poller uses this instead of first_due.sql while a long transaction blocks vacuum.
--
-- Every range of the `served` destinations is scanned from `since_s`, or from its start if that is null. The array
-- parameters list the ranges that had an earlier pending job at the last poll. Those ranges are also scanned from that
-- job's position, so a range can be returned twice.
--
-- Paused destinations are included, so that the watermark does not move past their jobs.
--
-- locks   none.
-- index   job_due, one probe per range; destination_pkey.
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
