-- Routes the unrouted jobs that are newer than the result of job_watermark.sql, and wakes the replica for them.
--
-- locks   the rows, waited for, in outbox.route_unrouted.
-- index   job_unrouted.
SELECT pg_notify('outbox', unnest(r.destinations))
  FROM outbox.route_unrouted(ARRAY(SELECT j.id
                                     FROM outbox.job j
                                    WHERE j.status = 'unrouted'
                                      AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s))) AS r
