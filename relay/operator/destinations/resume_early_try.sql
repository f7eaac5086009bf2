-- Makes a destination's next retry due if none of its jobs is due, so that `resume --now` always causes a request. The
-- job keeps its planned attempt, so the request is an early try, which does not count as an attempt. A job whose last
-- request got no response still waits until `not_before`, because the receiver may still be processing that request.
--
-- locks   the job, SKIP LOCKED.
-- index   job_due, the first row per priority, for first attempts and for retries; job_pkey.
UPDATE outbox.job j
   SET run_at = least(j.run_at, greatest(now(), CASE WHEN j.failure_kind = 'unanswered' THEN j.not_before END)),
       planned_at = greatest(j.planned_at, j.run_at),
       failure_since = CASE WHEN j.run_at <= j.planned_at THEN j.failure_since END
 WHERE j.id = (
       SELECT l.id
         FROM outbox.job l
        WHERE l.id = (SELECT first.id
                        FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
                       CROSS JOIN unnest('{f,t}'::boolean[]) AS r (retries)
                       CROSS JOIN LATERAL (
                             SELECT k.id, k.run_at
                               FROM outbox.job k
                              WHERE k.status = 'pending' AND k.destination = %(name)s::text AND k.priority = p.priority
                                AND (k.attempts > 0) = r.retries
                              ORDER BY k.run_at, k.id
                              LIMIT 1
                             ) first
                       WHERE r.retries OR first.run_at <= now()
                       ORDER BY first.run_at
                       LIMIT 1)
          AND (l.status = 'pending' AND l.run_at > now()) IS TRUE
          FOR UPDATE SKIP LOCKED)
