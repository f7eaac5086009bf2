-- Scans `batch_size` jobs in the lanes of one destination, from a position on. Returns the scanned jobs of those lanes in
-- which a job is older than `max_age_s`, or is followed by one of the same topic that `latest_only` lists. That only
-- narrows the search: relay/rules/matching/discard.py decides. The columns are those of look_ahead.sql.
--
-- If the scan was full, its last job is returned too, with `more`. The next scan begins with that job, so that it sees
-- the job together with the one behind it.
--
-- locks   none; discard_waiting.sql checks each job again.
-- index   job_lane; destination_pkey.
-- order   entity key, id.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.entity_key, j.topic, j.tenant, j.status, j.revived IS TRUE AS revived,
           j.run_at <= now() AND num_nonnulls(j.payload, j.body) > 0 AS due,
           coalesce(date_part('epoch', j.expires_at) - date_part('epoch', now()), 'infinity') AS expires_in_s,
           date_part('epoch', now()) - date_part('epoch', coalesce(j.scheduled_at, j.created_at)) AS age_s
      FROM outbox.job j
     WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = %(destination)s::text
       AND (j.entity_key, j.id) >= (%(from_entity_key)s::text, %(from_id)s::bigint)
     ORDER BY j.destination, j.entity_key, j.id
     LIMIT %(batch_size)s
),
placed AS MATERIALIZED (
    SELECT s.*, s.status IN ('pending', 'blocked') AS waits,
           row_number() OVER lane = 1 AND s.status = 'pending' AND s.due
           AND (SELECT d.paused_at FROM outbox.destination d WHERE d.name = %(destination)s::text) IS NULL AS holds_position,
           lead(s.topic) OVER lane = s.topic AS is_repeated,
           row_number() OVER (ORDER BY s.entity_key, s.id) = %(batch_size)s AS more
      FROM scanned s
    WINDOW lane AS (PARTITION BY s.entity_key ORDER BY s.id)
),
judged AS (
    SELECT p.*,
           bool_or(p.waits AND NOT p.revived
                   AND (p.age_s >= %(max_age_s)s::float8
                        OR (p.is_repeated AND NOT p.holds_position
                            AND EXISTS (SELECT
                                          FROM unnest(%(latest_only)s::text[]) AS t (pattern)
                                         WHERE p.topic = t.pattern
                                            OR (right(t.pattern, 1) = '*' AND starts_with(p.topic, left(t.pattern, -1)))))))
           OVER (PARTITION BY p.entity_key) AS in_question
      FROM placed p
)
SELECT j.id, j.entity_key, j.topic, j.waits, j.due, j.revived, j.holds_position, j.expires_in_s, j.age_s, j.tenant, j.more
  FROM judged j
 WHERE j.in_question OR j.more
 ORDER BY j.entity_key, j.id
