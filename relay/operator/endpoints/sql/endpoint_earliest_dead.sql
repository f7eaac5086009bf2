-- Returns the earliest finish time among an endpoint's first `batch_size` dead jobs, or null if it has no dead jobs.
--
-- locks   none.
-- index   job_dead.
SELECT min(d.finished_at)
  FROM (SELECT j.finished_at
          FROM outbox.job j
         WHERE j.status = 'dead' AND (j.destination, j.id) > (%(name)s::text, 0) AND j.destination <= %(name)s::text
         ORDER BY j.destination, j.id
         LIMIT %(batch_size)s) d
