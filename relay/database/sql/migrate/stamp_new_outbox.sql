-- Lets the job ids of a newly installed outbox start at 1. Without the stamp, the first INSERT would advance them to
-- the clock, as it does after a restore (schema/ids.sql).
--
-- locks   none that block other sessions.
SELECT pg_catalog.setval('outbox.job_id_stamp', outbox.current_id_stamp('outbox.job'))
