-- One batch of the full scan that collects the initial `ids` for unfinished.sql. Returns the next `limit` jobs whose
-- destination is >= `first` and > `after`. `part` selects the index: 'pending' for job_due, or 'lanes' for job_lane. If
-- `first` is a customer endpoint, the batch starts after all endpoints.
--
-- A job can move between pending and running, so separate statements for the two statuses could both miss it. A
-- 'pending' batch therefore also returns the running jobs of each destination that it scanned completely, with
-- `is_added` set.
--
-- locks   none.
-- index   job_due or job_lane, for `limit` entries and the dead tuples between them; job_running, which contains only
--         the jobs in flight.
-- order   destination.
WITH start AS MATERIALIZED (
    SELECT CASE WHEN starts_with(%(first)s::text, 'ep.')
                THEN least(\ir endpoints_end.sql,
                           (SELECT d.name FROM outbox.destination d WHERE d.name > %(first)s::text ORDER BY 1 LIMIT 1))
                ELSE %(first)s::text END AS name
),
scanned AS MATERIALIZED (
    (SELECT j.id, j.destination
       FROM outbox.job j
      WHERE %(part)s::text = 'pending' AND j.status = 'pending'
        AND j.destination >= (SELECT s.name FROM start s) AND j.destination > %(after)s::text
      ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
      LIMIT %(limit)s)
     UNION ALL
    (SELECT j.id, j.destination
       FROM outbox.job j
      WHERE %(part)s::text = 'lanes' AND j.holds_lane AND j.entity_key IS NOT NULL
        AND j.destination >= (SELECT s.name FROM start s) AND j.destination > %(after)s::text
      ORDER BY j.destination, j.entity_key, j.id
      LIMIT %(limit)s)
),
-- The destination at which the batch hit `limit`. No row if the batch reached the end of the index.
cut AS MATERIALIZED (
    SELECT max(s.destination) AS name FROM scanned s HAVING count(*) = %(limit)s
)
SELECT u.id, u.destination, u.is_added, starts_with(u.destination, 'ep.') AS is_endpoint
  FROM (SELECT s.id, s.destination, false AS is_added FROM scanned s
         UNION ALL
        SELECT j.id, j.destination, true
          FROM outbox.job j
         WHERE %(part)s::text = 'pending' AND j.status = 'running' AND j.destination < (SELECT c.name FROM cut c)
           AND j.destination >= (SELECT s.name FROM start s) AND j.destination > %(after)s::text
         UNION ALL
        SELECT j.id, j.destination, true
          FROM outbox.job j
         WHERE %(part)s::text = 'pending' AND j.status = 'running' AND NOT EXISTS (SELECT FROM cut)
           AND j.destination >= (SELECT s.name FROM start s) AND j.destination > %(after)s::text) u
 ORDER BY u.destination
