-- Sets or clears the idle flag. While the flag is set, the insert trigger sends a NOTIFY for new jobs.
--
-- The flag is stored in the sequence outbox.idle. Its value is 0 when cleared, and otherwise the Unix time at which a
-- replica last refreshed it. That value is valid for 15 s, so the flag expires if all replicas are killed. Clearing a
-- set flag notifies the other replicas, which would otherwise keep waiting for NOTIFYs.
--
-- The commit is asynchronous, so it holds the NOTIFY lock only briefly. If a crash loses the value, the replicas write
-- it again.
--
-- locks   The server's NOTIFY lock, during commit. Sequences are not transactional, so other sessions see the new value
--         immediately, even while the commit waits for that lock.
SELECT set_config('synchronous_commit', 'off', true),
       setval('outbox.idle', flag.value),
       CASE WHEN flag.value = 0 AND flag.before > 0 THEN pg_notify('outbox', 'flag lowered') END
  FROM (SELECT CASE WHEN %(idle)s::boolean THEN extract(epoch FROM clock_timestamp())::bigint ELSE 0 END AS value,
               pg_sequence_last_value('outbox.idle') AS before
        OFFSET 0) flag
 WHERE flag.before IS DISTINCT FROM flag.value
