-- Records every state change that the relay must report with an event, together with its transaction id.
CREATE TABLE chaos.change (
    xid         xid8    NOT NULL DEFAULT pg_current_xact_id(),
    topic       text    NOT NULL,
    destination text,
    job_id      bigint
);

CREATE FUNCTION chaos.change() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    changed jsonb := to_jsonb(NEW);
BEGIN
    INSERT INTO chaos.change (topic, destination, job_id)
    VALUES (TG_ARGV[0], coalesce(changed ->> 'destination', changed ->> 'name'),
            (CASE TG_TABLE_NAME WHEN 'job' THEN changed ->> 'id' ELSE changed ->> 'job_id' END)::bigint);
    RETURN NULL;
END
$$;

CREATE TRIGGER zz_dead AFTER UPDATE ON outbox.job
    FOR EACH ROW WHEN (OLD.status = 'running' AND NEW.status = 'dead') EXECUTE FUNCTION chaos.change('relay.job.dead');
CREATE TRIGGER zz_blocked AFTER UPDATE ON outbox.job
    FOR EACH ROW WHEN (OLD.reported_at IS DISTINCT FROM NEW.reported_at)
    EXECUTE FUNCTION chaos.change('relay.entity.blocked');
CREATE TRIGGER zz_operation AFTER INSERT ON outbox.operation
    FOR EACH ROW EXECUTE FUNCTION chaos.change('relay.operation');
CREATE TRIGGER zz_replayed AFTER UPDATE ON outbox.replay
    FOR EACH ROW WHEN (OLD.ended_at IS NULL AND NEW.ended_at IS NOT NULL)
    EXECUTE FUNCTION chaos.change('relay.replay.finished');
CREATE TRIGGER zz_paused AFTER UPDATE ON outbox.destination
    FOR EACH ROW WHEN (OLD.paused_at IS NULL AND NEW.paused_at IS NOT NULL)
    EXECUTE FUNCTION chaos.change('relay.destination.paused');
CREATE TRIGGER zz_resumed AFTER UPDATE ON outbox.destination
    FOR EACH ROW WHEN (OLD.paused_at IS NOT NULL AND NEW.paused_at IS NULL)
    EXECUTE FUNCTION chaos.change('relay.destination.resumed');
CREATE TRIGGER zz_failing AFTER UPDATE ON outbox.destination
    FOR EACH ROW WHEN (NOT OLD.failing AND NEW.failing) EXECUTE FUNCTION chaos.change('relay.destination.failing');
CREATE TRIGGER zz_recovered AFTER UPDATE ON outbox.destination
    FOR EACH ROW WHEN (OLD.failing AND NOT NEW.failing) EXECUTE FUNCTION chaos.change('relay.destination.recovered');
CREATE TRIGGER zz_failing AFTER UPDATE ON outbox.endpoint
    FOR EACH ROW WHEN (NOT OLD.failing AND NEW.failing) EXECUTE FUNCTION chaos.change('relay.endpoint.failing');
CREATE TRIGGER zz_recovered AFTER UPDATE ON outbox.endpoint
    FOR EACH ROW WHEN (OLD.failing AND NOT NEW.failing) EXECUTE FUNCTION chaos.change('relay.endpoint.recovered');
CREATE TRIGGER zz_disabled AFTER UPDATE ON outbox.endpoint
    FOR EACH ROW WHEN (OLD.state <> 'disabled' AND NEW.state = 'disabled')
    EXECUTE FUNCTION chaos.change('relay.endpoint.disabled');
