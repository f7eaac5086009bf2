-- Jobs that become due within seconds wake idle replicas too.
--
-- why:          an idle replica polls only every 5 s, so it has to learn of a job that becomes due before its next poll
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, for as long as the catalog takes
-- old replicas: may run
-- transaction:  one

-- Without a destination as payload, a replica looks when the next job becomes due. Older replicas ignore that and poll.
CREATE OR REPLACE FUNCTION outbox.wake() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM pg_notify('outbox', CASE WHEN NEW.run_at <= NEW.created_at THEN NEW.destination ELSE '' END);
    RETURN NEW;
END
$$;

CREATE OR REPLACE TRIGGER job_wake BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.destination IS NOT NULL AND date_part('epoch', NEW.run_at) < date_part('epoch', clock_timestamp()) + 6
          AND (pg_sequence_last_value('outbox.idle'::regclass) = 1
               OR abs(pg_sequence_last_value('outbox.idle'::regclass) - date_part('epoch', clock_timestamp())) < 15))
    EXECUTE FUNCTION outbox.wake();
