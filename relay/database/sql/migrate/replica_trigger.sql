-- Restores the REPLICA firing mode of the trigger job_route_loaded. `pg_restore --disable-triggers` ends with ENABLE
-- TRIGGER ALL, which resets the trigger to the default mode, in which it has no effect.
--
-- locks   SHARE ROW EXCLUSIVE on outbox.job; lock_tables.sql has taken it.
ALTER TABLE outbox.job ENABLE REPLICA TRIGGER job_route_loaded
