-- Validates the constraint of the previous migration for existing jobs.
--
-- why:          a check of every row takes as long as the table is large, so it is not made under the lock that adds it
-- locks:        SHARE UPDATE EXCLUSIVE on outbox.job, which no producer and no replica waits for; vacuum does
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.job VALIDATE CONSTRAINT job_running_has_a_lease;
