-- Deletes the history of jobs whose ids the sequence will give again, as it does after TRUNCATE
-- outbox.job RESTART IDENTITY. A replica does not start while they exist.
--
-- locks   the rows, waited for.
-- index   none: a test database is small.
WITH next AS (
    SELECT s.last_value + s.is_called::integer AS id FROM outbox.job_id_seq s
),
attempts AS (
    DELETE FROM outbox.attempt a USING next WHERE a.job_id >= next.id
),
deliveries AS (
    DELETE FROM outbox.delivery d USING next WHERE d.job_id >= next.id
)
DELETE FROM outbox.operation o USING next WHERE o.job_id >= next.id
