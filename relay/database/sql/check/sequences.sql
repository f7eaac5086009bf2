-- The id sequences that would give an id again: the table, the next id, and the highest id used. After a switch by
-- logical replication, or a restore of some tables, a sequence may start below the ids in use.
--
-- An open transaction cannot cause a false alarm, since an id is drawn before its row is visible. The ids of deleted
-- jobs may remain in their attempts and operations. A backfill that has not ended will use the ids that it reserved.
--
-- locks   none.
-- index   the last row of job_pkey, operation_pkey, attempt_pkey and operation_job; backfill_pkey.
SELECT f.name, f.next, f.highest
  FROM (SELECT 'job' AS name, s.last_value + s.is_called::integer AS next,
               greatest((SELECT max(j.id) FROM outbox.job j),
                        (SELECT max(a.job_id) FROM outbox.attempt a),
                        (SELECT max(o.job_id) FROM outbox.operation o),
                        (SELECT max(b.last_id) FROM outbox.backfill b WHERE b.ended_at IS NULL)) AS highest
          FROM outbox.job_id_seq s
         UNION ALL
        SELECT 'operation', s.last_value + s.is_called::integer, (SELECT max(o.id) FROM outbox.operation o)
          FROM outbox.operation_id_seq s) f
 WHERE f.next <= f.highest
