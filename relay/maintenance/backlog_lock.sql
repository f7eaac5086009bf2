-- Tries to take the lock that allows this replica to start an uncapped count of the backlog; see sample_lock.sql.
--
-- `stamp` is a change token: it changes whenever a job is inserted, updated or deleted. It is null if the server
-- collects no statistics. The sequences reflect a new job or operator action immediately. The table statistics reflect
-- all other changes, such as a late commit or a manual UPDATE, usually within 10 s. The filenode reflects a TRUNCATE.
--
-- locks   a transaction-level advisory lock. Its key is the key in sample_lock.sql plus one.
SELECT outbox.try_lock(122550254464890) AS locked,
       CASE WHEN current_setting('track_counts')::boolean AND s.changes > 0
            THEN concat_ws(' ', s.changes, pg_relation_filenode(t.oid), pg_sequence_last_value('outbox.job_id_seq'),
                           pg_sequence_last_value('outbox.operation_id_seq'),
                           extract(epoch FROM pg_postmaster_start_time()))
       END AS stamp
  FROM (SELECT 'outbox.job'::regclass) AS t (oid)
 CROSS JOIN LATERAL (
       SELECT pg_stat_get_tuples_inserted(t.oid) + pg_stat_get_tuples_updated(t.oid) + pg_stat_get_tuples_deleted(t.oid)
       ) AS s (changes)
