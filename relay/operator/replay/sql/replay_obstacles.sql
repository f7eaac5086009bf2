-- Returns whether the destination `name` is paused, and the id of its unfinished replay, if it has one.
--
-- locks   none.
-- index   destination_pkey; replay_running.
SELECT EXISTS (SELECT FROM outbox.destination d WHERE d.name = %(name)s::text AND d.paused_at IS NOT NULL) AS paused,
       (SELECT r.id FROM outbox.replay r WHERE r.destination = %(name)s::text AND r.ended_at IS NULL) AS running_replay
