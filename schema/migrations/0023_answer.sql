-- A delivered job keeps the response status and the duration of its attempt.
--
-- why:          the response status was recorded for failed attempts only
-- locks:        ACCESS EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- A column of its own would be stored behind the payload, and each delivery would log the payload again. `locked_by` is
-- among the columns that a settle writes anyway, and so is `run_at`.
ALTER TABLE outbox.job
    -- squawk-ignore ban-drop-constraint
    DROP CONSTRAINT job_running_has_a_lease,
    ADD CONSTRAINT job_running_has_a_lease CHECK (
        (status = 'running') = (locked_until IS NOT NULL)
        AND CASE status WHEN 'running' THEN locked_by IS NOT NULL
                        WHEN 'done' THEN locked_by IS NULL OR octet_length(locked_by) = 3
                        ELSE locked_by IS NULL END) NOT VALID;

COMMENT ON COLUMN outbox.job.locked_by IS 'Of a running job, the replica and the statement that claimed it. Of a delivered job, the HTTP status of the response.';
COMMENT ON COLUMN outbox.job.run_at IS 'When the job is due; the relay moves it on a retry. Of a delivered job, when its last attempt began.';
