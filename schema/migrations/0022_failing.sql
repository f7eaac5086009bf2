-- Destinations that fail, and dead jobs that hold back others, are reported once.
--
-- why:          neither had a row that changes, so no event could be written with it
-- locks:        ACCESS EXCLUSIVE on outbox.job and outbox.destination, for as long as the catalog takes; no row is written
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.destination
    ADD COLUMN failing_since timestamptz,
    ADD COLUMN failing_why text,
    ADD COLUMN failing boolean NOT NULL DEFAULT false;

ALTER TABLE outbox.job ADD COLUMN reported_at timestamptz;

CREATE FUNCTION outbox.tell_failure() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
AS $$
BEGIN
    IF NEW.failing THEN
        PERFORM outbox.write_event('destination.failing', NEW.name,
                                   json_build_object('since', NEW.failing_since, 'why', NEW.failing_why));
    ELSE
        PERFORM outbox.write_event('destination.recovered', NEW.name, '{}');
    END IF;
    RETURN NULL;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.tell_failure() FROM PUBLIC;

CREATE TRIGGER destination_tell_failure AFTER UPDATE ON outbox.destination
    FOR EACH ROW
    WHEN (OLD.failing <> NEW.failing)
    EXECUTE FUNCTION outbox.tell_failure();

COMMENT ON COLUMN outbox.destination.failing_since IS 'When attempts began to fail, if no replica has delivered a job since; a resume sets it to null.';
COMMENT ON COLUMN outbox.destination.failing_why IS 'Why an attempt failed at that time, or when `failing` was set.';
COMMENT ON COLUMN outbox.destination.failing IS 'Whether attempts have failed for failing_after_s; true until the next delivery.';
COMMENT ON COLUMN outbox.job.reported_at IS 'When an event was written because this dead job holds back others.';
