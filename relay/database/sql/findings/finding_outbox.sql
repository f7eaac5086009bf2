-- One row with what the findings need of the outbox as a whole.
--
-- `sampled_at` tells roughly when the last replica was there. `visited_at` and
-- `visit_s` are those of the last visit or run, unless a replica has been connected since.
--
-- locks   none.
-- index   job_unrouted.
SELECT now(), (SELECT s.taken_at FROM outbox.sample s) AS sampled_at,
       u.topic AS unrouted_topic, u.created_at AS unrouted_since,
       v.seen_at AS visited_at, v.every_s AS visit_s
  FROM (SELECT) one
  LEFT JOIN outbox.visit v
         ON NOT EXISTS (SELECT FROM outbox.sample s WHERE s.taken_at > v.seen_at + v.every_s * interval '1 s')
  LEFT JOIN (SELECT j.topic, j.created_at FROM outbox.job j WHERE j.status = 'unrouted' ORDER BY j.id LIMIT 1) u ON true
