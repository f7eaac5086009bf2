-- Unrouted jobs and the current subscribers of their topic: scans `width` of them after the id `after`. Returns a row
-- for each job scanned; `names` is null if its topic does not match the filter.
--
-- locks   none; route.sql checks again.
-- index   job_unrouted; destination_topics.
-- order   id.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.topic, j.entity_key
      FROM outbox.job j
     WHERE j.status = 'unrouted' AND j.id > %(after)s::bigint
     ORDER BY j.id
     LIMIT %(width)s
)
SELECT s.id, s.topic, s.entity_key,
       CASE WHEN %(topic)s::text IS NULL OR s.topic = %(topic)s::text
              OR (right(%(topic)s::text, 1) = '*' AND starts_with(s.topic, left(%(topic)s::text, -1)))
            THEN outbox.subscribers(s.topic) END AS names
  FROM scanned s
 ORDER BY s.id
