-- Returns the ids of jobs with an expired lease, up to `limit` for each of `destinations`. While vacuum is blocked, the
-- sweep uses this for the destinations that the watermark excludes, to avoid reading other destinations' dead tuples.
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
