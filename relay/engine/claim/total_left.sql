-- Returns how many more jobs each destination may start under `max_in_flight_total`, its concurrency limit across all
-- replicas. Every running job counts, including the jobs of killed or frozen replicas until they are reclaimed.
--
-- Runs after total_locks.sql and before claim.sql, in the same transaction.
--
-- locks   None.
-- index   job_running, reading all of each destination's entries: one per job in flight.
-- order   None.
SELECT d.name,
       greatest(0, d.total - (SELECT count(*) FROM outbox.job j WHERE j.status = 'running' AND j.destination = d.name)
               )::integer AS jobs
  FROM unnest(%(names)s::text[], %(totals)s::integer[]) AS d (name, total)
