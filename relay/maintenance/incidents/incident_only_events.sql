-- Returns those of `destinations` whose only late jobs, if any, are the relay's own events (relay.* topics). Such a
-- destination has a waiting event, and no other job that has waited for `late_s`. Reads only the first and last `cap`
-- pending jobs of each priority, separately for first attempts and retries.
--
-- Running jobs are read only if `running` is true; finding_jobs.sql explains why.
--
-- locks   none.
-- index   job_due, job_running.
-- order   none.
SELECT n.name
  FROM unnest(%(destinations)s::text[]) AS n (name)
 CROSS JOIN LATERAL (
       SELECT e.*
         FROM unnest('{0,1,2,3}'::smallint[]) AS level (priority)
        CROSS JOIN unnest('{f,t}'::boolean[]) AS kind (retries)
        CROSS JOIN LATERAL (
              (SELECT k.topic, k.scheduled_at, k.created_at
                 FROM outbox.job k
                WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                  AND (k.attempts > 0) = kind.retries
                ORDER BY k.run_at, k.id
                LIMIT %(cap)s)
               UNION ALL
              (SELECT k.topic, k.scheduled_at, k.created_at
                 FROM outbox.job k
                WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                  AND (k.attempts > 0) = kind.retries
                ORDER BY k.run_at DESC, k.id DESC
                LIMIT %(cap)s)) e
        UNION ALL
       (SELECT k.topic, k.scheduled_at, k.created_at
          FROM outbox.job k
         WHERE k.status = 'running' AND k.destination = n.name AND %(running)s::boolean
         LIMIT %(cap)s)) j
 GROUP BY n.name
HAVING bool_or(outbox.is_event_topic(j.topic))
   AND bool_and(outbox.is_event_topic(j.topic)
                OR coalesce(j.scheduled_at, j.created_at) > now() - %(late_s)s::float8 * interval '1 s')
