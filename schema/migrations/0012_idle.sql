-- The flag of idle replicas ends by itself.
--
-- why:          a replica that was killed left the flag raised, so every INSERT sent a NOTIFY that nobody heard, and no
--               producer could PREPARE TRANSACTION
-- locks:        SHARE ROW EXCLUSIVE on the sequence and ACCESS EXCLUSIVE on outbox.job, for as long as the catalog takes
-- old replicas: may run
-- transaction:  one

-- Holds the second in which an idle replica was last seen, or 0. Replicas of older versions write 1.
ALTER SEQUENCE outbox.idle MAXVALUE 9223372036854775807;

-- Idle replicas refresh the flag every 5 s; 15 s without that, and it does not count any more. Nor does a second in the
-- future, which the clock that wrote it has been set back from.
CREATE OR REPLACE TRIGGER job_wake BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.destination IS NOT NULL AND NEW.run_at <= NEW.created_at
          AND (pg_sequence_last_value('outbox.idle'::regclass) = 1
               OR abs(pg_sequence_last_value('outbox.idle'::regclass) - date_part('epoch', clock_timestamp())) < 15))
    EXECUTE FUNCTION outbox.wake();
