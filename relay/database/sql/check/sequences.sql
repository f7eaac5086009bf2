-- Finds sequences that would return an id that is already in use. Returns the table, the next id, and the highest id
-- used. A sequence can fall behind after a manual setval, or after a restore of individual tables. The job id sequence
-- is skipped if the next INSERT will advance it (schema/ids.sql).
--
-- An open transaction cannot cause a false alarm, because the sequence advances before the row becomes visible.
-- Attempts and audit log entries are included because they can outlive their jobs. Unfinished backfills are included
-- because they have reserved ids. Positions come from the same sequence as job ids.
--
-- locks   none.
-- index   the last row of job_pkey, changed_position_pkey, operation_pkey, attempt_pkey and operation_job;
--         backfill_pkey.
SELECT f.name, f.next, f.highest
  FROM (SELECT 'job' AS name, s.last_value + s.is_called::integer AS next,
               greatest((SELECT j.id FROM outbox.job j ORDER BY j.id DESC LIMIT 1),
                        (SELECT m.position FROM outbox.changed_position m ORDER BY m.position DESC LIMIT 1),
                        (SELECT a.job_id FROM outbox.attempt a ORDER BY a.job_id DESC LIMIT 1),
                        (SELECT o.job_id FROM outbox.operation o WHERE o.job_id IS NOT NULL
                          ORDER BY o.job_id DESC LIMIT 1),
                        (SELECT max(b.last_id) FROM outbox.backfill b WHERE b.ended_at IS NULL)) AS highest
          FROM outbox.job_id_seq s
         WHERE outbox.has_fresh_ids('outbox.job')
         UNION ALL
        SELECT 'operation', s.last_value + s.is_called::integer,
               (SELECT o.id FROM outbox.operation o ORDER BY o.id DESC LIMIT 1)
          FROM outbox.operation_id_seq s) f
 WHERE f.next <= f.highest
