-- A pause that gets another reason or end is an event too.
--
-- why:          a later `relay pause` replaces the pause, and subscribers were told the end of the earlier one
-- locks:        SHARE ROW EXCLUSIVE on outbox.destination, for as long as the catalog takes; routing does not wait
-- old replicas: may run
-- transaction:  one

CREATE TRIGGER destination_tell_changed_pause AFTER UPDATE ON outbox.destination
    FOR EACH ROW
    WHEN (OLD.paused_at IS NOT NULL AND NEW.paused_at IS NOT NULL
          AND (OLD.paused_why, OLD.paused_until) IS DISTINCT FROM (NEW.paused_why, NEW.paused_until))
    EXECUTE FUNCTION outbox.tell_pause();
