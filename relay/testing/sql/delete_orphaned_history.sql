-- Deletes the history rows for job ids that the sequence will issue again, as happens after TRUNCATE outbox.job RESTART
-- IDENTITY. The relay does not start while such rows exist.
--
-- locks   the deleted rows; waits if they are locked.
-- index   none: a test database is small.
WITH next AS (
    SELECT s.last_value + s.is_called::integer AS id FROM outbox.job_id_seq s
),
attempts AS (
    DELETE FROM outbox.attempt a USING next WHERE a.job_id >= next.id
),
deliveries AS (
    DELETE FROM outbox.delivery d USING next WHERE d.job_id >= next.id
),
redrives AS (
    DELETE FROM outbox.redrive r USING next WHERE r.job_id >= next.id
)
DELETE FROM outbox.operation o USING next WHERE o.job_id >= next.id
