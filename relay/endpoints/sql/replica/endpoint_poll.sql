-- The poll for endpoints. Returns one row. `names` are the endpoints of the newest `limit` jobs that became due in the
-- last `lookback_s` seconds, and `more` says that there may be other such jobs. The next job becomes due in
-- `next_due_s` seconds, and the next probe in `probe_in_s`. `changed` and `has_maintenance` say that endpoint_changed.sql and
-- endpoint_chore.sql have work.
--
-- Its cost depends on how many jobs arrive, and neither on the number of endpoints nor on their backlogs.
--
-- locks   none.
-- index   job_endpoint_due, in both directions from now; endpoint_probe; endpoint_changed; endpoint_chore_pkey.
-- order   the names by their newest job, the latest last.
WITH newest AS MATERIALIZED (
    SELECT j.destination, j.run_at
      FROM outbox.job j
     WHERE j.status = 'pending' AND starts_with(j.destination, 'ep.')
       AND j.run_at <= now() AND j.run_at > now() - %(lookback_s)s::float8 * interval '1 s'
     ORDER BY j.run_at DESC
     LIMIT %(limit)s
)
SELECT ARRAY(SELECT n.destination FROM newest n GROUP BY n.destination ORDER BY max(n.run_at)) AS names,
       (SELECT count(*) = %(limit)s FROM newest) AS more,
       (SELECT extract(epoch FROM j.run_at - now())::float8
          FROM outbox.job j
         WHERE j.status = 'pending' AND starts_with(j.destination, 'ep.') AND j.run_at > now()
         ORDER BY j.run_at
         LIMIT 1) AS next_due_s,
       (SELECT extract(epoch FROM e.probe_at - now())::float8
          FROM outbox.endpoint e
         WHERE e.probe_at IS NOT NULL AND e.key_id = ANY (%(key_ids)s::text[])
         ORDER BY e.probe_at
         LIMIT 1) AS probe_in_s,
       (SELECT e.name FROM outbox.endpoint e WHERE e.changed ORDER BY e.name LIMIT 1) IS NOT NULL AS changed,
       (SELECT c.name FROM outbox.endpoint_chore c ORDER BY c.name LIMIT 1) IS NOT NULL AS has_maintenance
