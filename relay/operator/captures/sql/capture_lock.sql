-- Locks the table that capture_lock_target.sql named, so that its capture cannot change until the transaction ends.
--
-- locks   the lock that outbox.capture (SHARE ROW EXCLUSIVE) or outbox.stop_capture (ACCESS EXCLUSIVE) takes next.
--         Upgrading a weaker lock could deadlock with a transaction that reads the table and then writes to it.
DO $$
BEGIN
    EXECUTE concat('LOCK TABLE ', current_setting('outbox.locked_table'), ' IN ',
                   CASE WHEN current_setting('outbox.locks_reads')::boolean THEN 'ACCESS' ELSE 'SHARE ROW' END,
                   ' EXCLUSIVE MODE');
END
$$
