-- Restores the firing modes of the relay's REPLICA and ALWAYS triggers. `pg_restore --disable-triggers` ends with ENABLE
-- TRIGGER ALL, which resets them to the default mode, in which they do not fire for loaders or logical replication.
--
-- locks   SHARE ROW EXCLUSIVE on the three tables; lock_tables.sql has taken it.
ALTER TABLE outbox.job
    ENABLE REPLICA TRIGGER job_route_loaded,
    ENABLE REPLICA TRIGGER job_follow_id,
    ENABLE ALWAYS TRIGGER job_clear_error_responses;
ALTER TABLE outbox.operation ENABLE REPLICA TRIGGER operation_follow_id;
ALTER TABLE outbox.replay ENABLE REPLICA TRIGGER replay_follow_id
