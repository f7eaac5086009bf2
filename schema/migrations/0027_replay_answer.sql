-- A stopped replay restores the receiver's answer too.
--
-- why:          a delivered job keeps the status of the answer, which `relay replay stop` lost
-- locks:        ACCESS EXCLUSIVE on outbox.replay_job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- Null for a job that was delivered before 0023_answer.sql.
ALTER TABLE outbox.replay_job ADD COLUMN answer text;
