-- Dead letters past their retention, at most `limit`. Each has its entity key only if it blocks its lane. While a backfill
-- runs, none, since it may copy them.
--
-- locks   none; retain_dead.sql checks again.
-- index   job_died.
-- order   oldest first.
SELECT j.id, j.destination, CASE WHEN j.holds_lane THEN j.entity_key END AS entity_key
  FROM outbox.job j
 WHERE j.status = 'dead' AND j.finished_at < now() - %(age_s)s::float8 * interval '1 s'
   AND outbox.needed_since() > '-infinity'
 ORDER BY j.finished_at
 LIMIT %(limit)s
