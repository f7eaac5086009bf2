-- Returns the database's membership, which is null if it has none, and whether a receiver may have seen one of its jobs.
-- `has_replica` is true if a replica is connected. Before the database has joined, that replica sends plain keys.
--
-- locks   none.
-- index   the first entry of job_running, job_finished, job_died and attempt_pkey.
SELECT m.name, m.scopes_keys, EXISTS (SELECT FROM outbox.replica) AS has_replica,
       coalesce(m.name, '') <> ''
       OR EXISTS (SELECT FROM outbox.last_delivery)
       OR (SELECT j.destination FROM outbox.job j WHERE j.status = 'running' ORDER BY j.destination LIMIT 1) IS NOT NULL
       OR (SELECT j.finished_at FROM outbox.job j WHERE j.status IN ('done', 'discarded')
            ORDER BY j.finished_at LIMIT 1) IS NOT NULL
       OR (SELECT j.finished_at FROM outbox.job j WHERE j.status = 'dead' AND j.finished_at IS NOT NULL
            ORDER BY j.finished_at LIMIT 1) IS NOT NULL
       OR (SELECT a.job_id FROM outbox.attempt a ORDER BY a.job_id LIMIT 1) IS NOT NULL AS was_served
  FROM (SELECT) one
  LEFT JOIN outbox.membership m ON true
