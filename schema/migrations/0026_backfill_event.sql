-- The end of a backfill is an event too.
--
-- why:          a backfill can take hours, and an operator waits for its end
-- locks:        SHARE ROW EXCLUSIVE on outbox.backfill, for as long as the catalog takes
-- old replicas: may run
-- transaction:  one

CREATE FUNCTION outbox.tell_backfill() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('backfill.finished', NEW.destination,
                               json_build_object('source', NEW.source, 'jobs', NEW.copied));
    RETURN NULL;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.tell_backfill() FROM PUBLIC;

CREATE TRIGGER backfill_tell AFTER UPDATE ON outbox.backfill
    FOR EACH ROW
    WHEN (OLD.ended_at IS NULL AND NEW.ended_at IS NOT NULL)
    EXECUTE FUNCTION outbox.tell_backfill();
