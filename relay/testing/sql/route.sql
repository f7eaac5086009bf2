-- Routes the current test's unrouted jobs (see job_watermark.sql) to their destinations, and notifies the relay.
--
-- locks   the jobs, in outbox.route_unrouted; waits if they are locked.
-- index   job_unrouted.
SELECT pg_notify('outbox', unnest(r.destinations))
  FROM outbox.route_unrouted(ARRAY(SELECT j.id
                                     FROM outbox.job j
                                    WHERE j.status = 'unrouted'
                                      AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s))) AS r
