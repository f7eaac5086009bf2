-- Raises or lowers the idle flag, which tells the producers' trigger whether a replica waits for a NOTIFY.
--
-- The flag is the sequence outbox.idle. While it is raised, its value is the time in seconds at which a replica last
-- refreshed it, and it is valid for 15 s. So the flag of a killed replica expires on its own. The lowered flag is 0.
-- Whoever lowers a raised flag tells the other replicas, which would otherwise wait for NOTIFYs that do not come.
--
-- The commit does not wait for the disk, so it holds the lock for NOTIFY only for a moment. If a crash loses the value,
-- the replicas write it again.
--
-- locks   the lock for NOTIFY, during the commit. A sequence is written outside of the transaction, so everyone sees
--         its value at once, even while the commit waits for that lock.
SELECT set_config('synchronous_commit', 'off', true),
       setval('outbox.idle', flag.value),
       CASE WHEN flag.value = 0 AND flag.before > 0 THEN pg_notify('outbox', 'flag lowered') END
  FROM (SELECT CASE WHEN %(idle)s::boolean THEN extract(epoch FROM clock_timestamp())::bigint ELSE 0 END AS value,
               pg_sequence_last_value('outbox.idle') AS before
        OFFSET 0) flag
 WHERE flag.before IS DISTINCT FROM flag.value
