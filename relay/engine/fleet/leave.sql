-- Deletes this replica's row when it stops, so that the other replicas take over its rate limit shares at their next
-- heartbeat, without waiting for the row to expire.
--
-- locks   the row.
-- index   replica_pkey.
DELETE FROM outbox.replica r WHERE r.name = %(name)s
