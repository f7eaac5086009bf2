-- How many more jobs may start at each destination within its limit for the whole fleet. Every running row counts,
-- including those of replicas that were killed or are frozen, until they are reclaimed.
--
-- Runs after total_locks.sql and before claim.sql, in one transaction.
--
-- locks   none.
-- index   job_running, in full for each destination: one row for each job in flight.
-- order   none needed.
SELECT d.name,
       greatest(0, d.total - (SELECT count(*) FROM outbox.job j WHERE j.status = 'running' AND j.destination = d.name)
               )::integer AS jobs
  FROM unnest(%(names)s::text[], %(totals)s::integer[]) AS d (name, total)
