-- Reads a page of at most `width` waiting retries of one destination, after the given position. Says of each whether it
-- `may_try` early, and in how many seconds. claim_early.sql relies on that for as long as the job has these `claims`.
--
-- A job gets no early try if:
--   - it is due within `soon_s`, or has no attempt left;
--   - its last failure was a permanent status;
--   - it has had `max_attempts` early tries that may have had an effect. Those left a row in outbox.attempt, and were
--     not charged, so that the next attempt got the same number. If retention has deleted rows, all claims that were
--     not charged count instead;
--   - its history has the 50 rows that outbox.forget_attempts keeps, so that one more could push out a charged attempt;
--   - its last claim left no row, and it is due within the deadline. Its request may have been cut off by a stop, after
--     which the receiver may still be at work.
--
-- It waits `rest_s` after its last failure, so that a Retry-After has reached every replica by then. After a broken
-- connection it waits for the deadline, as after a stop.
--
-- `after_outage` is about its last failure, apart from early tries that got no answer. Otherwise a replica that is
-- killed during a try, or one timeout of a receiver that is starting, would end the job's timed tries.
--
-- locks   none.
-- index   job_due, one range for each priority; attempt_pkey.
-- order   priority, run_at, id.
WITH page AS MATERIALIZED (
    SELECT j.*
      FROM generate_series(%(priority)s::integer, 3) AS p (priority)
     CROSS JOIN LATERAL (
           SELECT k.id, k.priority, k.run_at, k.attempts, k.claims,
                  coalesce(k.max_attempts, %(max_attempts)s::integer) AS max_attempts
             FROM outbox.job k
            WHERE k.status = 'pending' AND k.destination = %(destination)s::text AND k.priority = p.priority::smallint
              AND (k.attempts > 0) = true
              AND (k.run_at, k.id) > (greatest(now() + %(soon_s)s::float8 * interval '1 s',
                                               CASE WHEN p.priority = %(priority)s::integer THEN %(run_at)s::timestamptz END),
                                      %(id)s::bigint)
            ORDER BY k.run_at, k.id
            LIMIT %(width)s::integer
           ) j
     ORDER BY j.priority, j.run_at, j.id
     LIMIT %(width)s::integer
)
SELECT j.id, j.priority, j.run_at, j.claims, j.claims - j.attempts AS uncharged,
       j.attempts < j.max_attempts
       AND (last.status = ANY (%(permanent_statuses)s::integer[])) IS NOT TRUE
       AND CASE WHEN history.is_whole THEN history.with_effect ELSE j.claims - j.attempts END < j.max_attempts
       AND history.rows < 50
       AND (last.claim = j.claims OR j.run_at > now() + %(deadline_s)s::float8 * interval '1 s') IS TRUE AS may_try,
       greatest(0, CASE WHEN last.error_class = 'read' THEN greatest(%(rest_s)s::float8, %(deadline_s)s::float8)
                        ELSE %(rest_s)s::float8 END
                   - greatest(0, date_part('epoch', now() - last.failed_at))) * (last.claim IS NOT NULL)::integer AS ready_in_s,
       history.after_outage IS TRUE AS after_outage
  FROM page j
  LEFT JOIN LATERAL (
       SELECT a.claim, a.failed_at, a.status, a.error_class
         FROM outbox.attempt a
        WHERE a.job_id = j.id
        ORDER BY a.claim DESC
        LIMIT 1
       ) last ON true
 CROSS JOIN LATERAL (
       SELECT count(*) AS rows, bool_or(h.attempt = 1) AS is_whole,
              count(*) FILTER (WHERE h.attempt = h.next_attempt AND NOT h.is_harmless) AS with_effect,
              (array_agg(h.is_outage ORDER BY h.claim DESC) FILTER (WHERE h.is_outage OR h.is_telling))[1] AS after_outage
         FROM (SELECT a.claim, a.attempt, lead(a.attempt, 1, j.attempts + 1) OVER (ORDER BY a.claim) AS next_attempt,
                      (a.status = ANY (%(harmless_statuses)s::integer[])
                       OR a.error_class = ANY (%(harmless_classes)s::text[])) IS TRUE AS is_harmless,
                      (a.status = ANY (%(outage_statuses)s::integer[])
                       OR a.error_class = ANY (%(outage_classes)s::text[])) IS TRUE AS is_outage,
                      a.status IS NOT NULL OR a.attempt <= j.attempts AS is_telling
                 FROM outbox.attempt a
                WHERE a.job_id = j.id
              ) h
       ) history
 ORDER BY j.priority, j.run_at, j.id
