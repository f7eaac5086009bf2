-- Reads a page of at most `width` retries of one destination after the given position, with the failures by which
-- history.py judges each. claim_early.sql relies on that for as long as the job has these `claims`. Unless `with_due`,
-- the jobs that are due within `soon_s` are left out.
--
-- `may_try` is false if the job has no attempt left, or if its last claim left no row and it waits for at most the
-- deadline. Its request may then have been cut off by a stop, after which the receiver may still be at work.
--
-- `failures` has an entry for each way in which the job has failed since its first attempt or its redrive, the latest
-- last. All times are in seconds from now. If retention has deleted the first failure, the job's age stands for it.
--
-- locks   none.
-- index   job_due, one range for each priority; attempt_pkey.
-- order   priority, run_at, id.
WITH page AS MATERIALIZED (
    SELECT j.*
      FROM generate_series(%(priority)s::integer, 3) AS p (priority)
     CROSS JOIN LATERAL (
           SELECT k.id, k.priority, k.run_at, k.attempts, k.claims, coalesce(k.scheduled_at, k.created_at) AS due_at,
                  coalesce(k.max_attempts, %(max_attempts)s::integer) AS max_attempts
             FROM outbox.job k
            WHERE k.status = 'pending' AND k.destination = %(destination)s::text AND k.priority = p.priority::smallint
              AND (k.attempts > 0) = true
              AND (k.run_at, k.id) > (greatest(CASE WHEN %(with_due)s::boolean THEN '-infinity'
                                                    ELSE now() + %(soon_s)s::float8 * interval '1 s' END,
                                               CASE WHEN p.priority = %(priority)s::integer THEN %(run_at)s::timestamptz END),
                                      %(id)s::bigint)
            ORDER BY k.run_at, k.id
            LIMIT %(width)s::integer
           ) j
     ORDER BY j.priority, j.run_at, j.id
     LIMIT %(width)s::integer
)
SELECT j.id, j.priority, j.run_at, j.claims, j.claims - j.attempts AS uncharged, j.max_attempts,
       j.attempts < j.max_attempts
       AND (history.claim = j.claims
            OR j.run_at NOT BETWEEN now() AND now() + %(deadline_s)s::float8 * interval '1 s') IS TRUE AS may_try,
       date_part('epoch', coalesce(history.first_at, j.due_at) - now()) AS first_in_s,
       history.failures
  FROM page j
 CROSS JOIN LATERAL (
       SELECT max(w.claim) AS claim, min(w.first_at) FILTER (WHERE w.attempt = 1) AS first_at,
              json_agg(json_build_array(w.status, w.error_class, w.retry_after_s, w.attempts, w.attempt <= j.attempts,
                                        date_part('epoch', w.first_at - now()), date_part('epoch', w.last_at - now()),
                                        date_part('epoch', w.delivered_at - now()))
                       ORDER BY w.claim) AS failures
         FROM (SELECT a.status, a.error_class, max(a.retry_after_s) AS retry_after_s, count(*) AS attempts,
                      min(a.attempt) AS attempt, max(a.claim) AS claim, min(a.failed_at) AS first_at,
                      max(a.failed_at) AS last_at, max(a.other_delivered_at) AS delivered_at
                 FROM (SELECT k.claim, k.attempt, k.failed_at, k.status, k.error_class, k.retry_after_s,
                              k.other_delivered_at, max(k.claim) FILTER (WHERE k.attempt = 1) OVER () AS first_claim
                         FROM outbox.attempt k
                        WHERE k.job_id = j.id
                      ) a
                WHERE a.claim >= coalesce(a.first_claim, 0)
                GROUP BY a.status, a.error_class, a.retry_after_s IS NULL
              ) w
       ) history
 ORDER BY j.priority, j.run_at, j.id
