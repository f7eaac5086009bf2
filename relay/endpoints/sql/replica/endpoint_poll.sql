-- Polls for endpoint work, and returns one row. `names` are the endpoints of the newest `limit` jobs that became due in
-- the last `lookback_s` seconds, and `more` means that the limit was reached. `next_due_s` and `probe_in_s` are the
-- seconds until the next job and the next probe are due. `changed` and `has_maintenance` mean that endpoint_changed.sql
-- and endpoint_chore.sql, respectively, have work.
--
-- The cost depends on the rate of new jobs, but not on the number of endpoints or the size of their backlogs.
--
-- locks   none.
-- index   job_endpoint_due, in both directions from now; endpoint_probe; endpoint_changed; endpoint_chore_pkey.
-- order   `names` is sorted by each endpoint's newest due job, ascending.
WITH newest AS MATERIALIZED (
    SELECT j.destination, j.run_at
      FROM outbox.job j
     CROSS JOIN \ir prefer_index_order.sql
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
