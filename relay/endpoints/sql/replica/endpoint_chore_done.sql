-- Deletes the maintenance tasks of an endpoint, unless work is left: an unfinished or dead job of a deleted endpoint,
-- or a dead job that blocks its entity's later jobs although `on_dead` is `skip`.
--
-- locks   the task rows. Only another replica running this statement can contend for them.
-- index   endpoint_chore_pkey; endpoint_pkey; job_due, job_running, job_dead and job_standing. Blocked jobs need no
--         check, because each waits behind a pending, running or dead job.
DELETE FROM outbox.endpoint_chore c
 WHERE c.name = %(name)s::text AND c.added_at = ANY (%(added)s::timestamptz[])
   AND CASE (SELECT e.on_dead FROM outbox.endpoint e WHERE e.name = %(name)s::text)
           WHEN 'block' THEN true
           WHEN 'skip' THEN NOT EXISTS (SELECT
                                          FROM outbox.job j
                                         WHERE j.status = 'dead' AND j.holds_lane AND j.destination = %(name)s::text)
           ELSE NOT EXISTS (SELECT FROM outbox.job j WHERE j.status = 'pending' AND j.destination = %(name)s::text)
                AND NOT EXISTS (SELECT FROM outbox.job j WHERE j.status = 'running' AND j.destination = %(name)s::text)
                AND NOT EXISTS (SELECT FROM outbox.job j WHERE j.status = 'dead' AND j.destination = %(name)s::text)
       END
