-- Returns the ids of jobs with an expired lease, up to `limit` for each of `destinations`. While vacuum is blocked, the
-- sweep uses this for the destinations that are too large for its saved list of unfinished jobs. Scanning only those
-- destinations avoids reading the dead tuples of the others.
--
-- locks   None. still_expired.sql rechecks the rows.
-- index   job_running, one range per destination.
-- order   None.
SELECT j.id
  FROM unnest(%(destinations)s::text[]) AS d (name)
 CROSS JOIN LATERAL (
       SELECT k.id
         FROM outbox.job k
        WHERE k.status = 'running' AND k.destination = d.name AND k.locked_until < now()
        LIMIT %(limit)s
       ) j
