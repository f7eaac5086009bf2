-- For each of the `destinations` with at least `min_retries` pending retries, due or not, returns the topics of those
-- retries (most frequent first) and the time of the last delivery with any other topic. Both values are based on
-- samples: the first and last 25 retries of each priority in job_due, and the newest 1,000 jobs across all
-- destinations.
--
-- locks   none.
-- index   job_due; job_pkey, backwards from its end.
-- order   none.
WITH delivered AS MATERIALIZED (
    SELECT n.destination, n.topic, max(n.finished_at) AS at
      FROM (SELECT j.destination, j.topic, j.status, j.finished_at FROM outbox.job j ORDER BY j.id DESC LIMIT 1000) n
     WHERE n.status = 'done'
     GROUP BY n.destination, n.topic
)
SELECT n.name, failing.topics,
       (SELECT max(d.at) FROM delivered d WHERE d.destination = n.name AND d.topic <> ALL (failing.topics)) AS other_at
  FROM unnest(%(destinations)s::text[]) AS n (name)
 CROSS JOIN LATERAL (
       SELECT array_agg(t.topic ORDER BY t.jobs DESC, t.topic) AS topics, sum(t.jobs) AS jobs
         FROM (SELECT e.topic, count(*) AS jobs
                 FROM unnest('{0,1,2,3}'::smallint[]) AS level (priority)
                CROSS JOIN unnest('{t}'::boolean[]) AS kind (retries)
                CROSS JOIN LATERAL (
                      (SELECT k.id, k.topic
                         FROM outbox.job k
                        WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                          AND (k.attempts > 0) = kind.retries
                        ORDER BY k.run_at, k.id
                        LIMIT 25)
                       UNION
                      (SELECT k.id, k.topic
                         FROM outbox.job k
                        WHERE k.status = 'pending' AND k.destination = n.name AND k.priority = level.priority
                          AND (k.attempts > 0) = kind.retries
                        ORDER BY k.run_at DESC, k.id DESC
                        LIMIT 25)) e
                GROUP BY e.topic) t
       ) failing
 WHERE failing.jobs >= %(min_retries)s
