-- Returns the ids of the moved jobs that have these `positions`.
--
-- locks   none.
-- index   changed_position_pkey, job_pkey.
-- order   none.
SELECT p.position, m.job_id
  FROM unnest(%(positions)s::bigint[]) AS p (position)
 CROSS JOIN LATERAL (SELECT c.job_id FROM outbox.changed_position c WHERE c.position = p.position LIMIT 1) m
 WHERE (SELECT j.relay_sequence FROM outbox.job j WHERE j.id = m.job_id) = p.position
