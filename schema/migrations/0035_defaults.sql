-- A producer may name any column in its INSERT, if it writes DEFAULT into those that belong to the relay.
--
-- why:          ORMs list every column of their model, and PostgreSQL asks for the privilege even if the value is DEFAULT
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- Refuses what the privileges no longer can. Runs as its owner, since a producer may not read the sequence.
CREATE FUNCTION outbox.accept_only_defaults() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- The default of a row is drawn just before its triggers fire, so it is the last id that this session has drawn.
    drawn bigint;
    chosen text := CASE
        WHEN NEW.status IS DISTINCT FROM 'pending' THEN 'status'
        WHEN NEW.holds_lane IS NOT TRUE THEN 'holds_lane'
        WHEN NEW.redrive IS NOT FALSE THEN 'redrive'
        WHEN NEW.attempts IS DISTINCT FROM 0 THEN 'attempts'
        WHEN NEW.claims IS DISTINCT FROM 0 THEN 'claims'
        WHEN NEW.locked_until IS NOT NULL THEN 'locked_until'
        WHEN NEW.finished_at IS NOT NULL THEN 'finished_at'
        WHEN NEW.locked_by IS NOT NULL THEN 'locked_by'
        WHEN NEW.created_at IS DISTINCT FROM now() THEN 'created_at'
        WHEN NEW.scheduled_at IS NOT NULL THEN 'scheduled_at'
        WHEN NEW.reported_at IS NOT NULL THEN 'reported_at'
    END;
BEGIN
    BEGIN
        drawn := currval('outbox.job_id_seq');
    EXCEPTION WHEN object_not_in_prerequisite_state THEN
        NULL; -- This session has drawn none.
    END;
    IF chosen IS NULL AND (NEW.id = drawn) IS NOT TRUE THEN
        -- A function among the row's values may have inserted a job of its own, after this row's id was drawn.
        IF NEW.id < drawn AND EXISTS (SELECT FROM outbox.job j WHERE j.id = drawn AND j.created_at = now()) THEN
            NEW.id := nextval('outbox.job_id_seq');
        ELSE
            chosen := 'id';
        END IF;
    END IF;
    IF chosen IS NOT NULL THEN
        RAISE EXCEPTION 'permission denied for table job'
            USING ERRCODE = 'insufficient_privilege', SCHEMA = 'outbox', TABLE = 'job', COLUMN = chosen,
                  DETAIL = format('Only the relay sets the column "%s".', chosen),
                  HINT = 'Leave the column out, or write DEFAULT.';
    END IF;
    RETURN NEW;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.accept_only_defaults() FROM PUBLIC;

-- Fires first, by its name. The owner has the privilege for the whole table, so restores and copies are not checked.
CREATE TRIGGER job_accepts_only_defaults BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NOT has_table_privilege('outbox.job'::regclass, 'INSERT'))
    EXECUTE FUNCTION outbox.accept_only_defaults();

GRANT INSERT (id, status, holds_lane, redrive, attempts, claims, locked_until, finished_at, locked_by, created_at,
              scheduled_at, reported_at)
   ON outbox.job TO outbox_producer;
