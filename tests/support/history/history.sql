-- A history table for the oracles. It records every change to a job's `status` or `holds_lane`, with the transaction id
-- and the snapshot of the statement that made the change. An oracle can then tell exactly what that statement saw.
CREATE SCHEMA chaos;

CREATE TABLE chaos.entity (key text PRIMARY KEY);

CREATE TABLE chaos.history (
    at          timestamptz NOT NULL DEFAULT clock_timestamp(),
    xid         xid8        NOT NULL DEFAULT pg_current_xact_id(),
    job_id      bigint      NOT NULL,
    position    bigint,
    destination text,
    entity_key  text,
    was         text,
    status      text        NOT NULL,
    holds_lane  boolean     NOT NULL,
    redrive     boolean     NOT NULL,
    claims      integer     NOT NULL,
    locked_by   text,
    seen        pg_snapshot,
    -- For wrongly_unsent.sql.
    topic          text,
    wanted         boolean,
    since          timestamptz,
    expires_at     timestamptz,
    discard_reason text,
    superseded_by  bigint
);
CREATE INDEX ON chaos.history (destination, entity_key, position);
CREATE INDEX ON chaos.history (job_id);

ALTER TABLE outbox.job ADD COLUMN seen pg_snapshot;

-- The function is STABLE so that it uses the snapshot of the triggering statement instead of taking a new one.
CREATE FUNCTION chaos.see() RETURNS trigger LANGUAGE plpgsql STABLE AS $$
BEGIN
    NEW.seen := pg_current_snapshot();
    RETURN NEW;
END
$$;

CREATE FUNCTION chaos.record() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        INSERT INTO chaos.history (job_id, destination, entity_key, was, status, holds_lane, redrive, claims)
        VALUES (OLD.id, OLD.destination, OLD.entity_key, OLD.status, 'deleted', false, OLD.redrive, OLD.claims);
        RETURN NULL;
    END IF;
    INSERT INTO chaos.history (job_id, destination, entity_key, was, status, holds_lane, redrive, claims, locked_by, seen,
                               topic, wanted, since, expires_at, discard_reason, superseded_by, position)
    VALUES (NEW.id, NEW.destination, NEW.entity_key, CASE TG_OP WHEN 'UPDATE' THEN OLD.status END, NEW.status,
            NEW.holds_lane, NEW.redrive, NEW.claims, NEW.locked_by, coalesce(NEW.seen, pg_current_snapshot()),
            NEW.topic, (NEW.payload ->> 'wanted')::boolean, coalesce(NEW.scheduled_at, NEW.created_at), NEW.expires_at,
            NEW.discard_reason, NEW.superseded_by, outbox.position_of(NEW));
    RETURN NULL;
END
$$;

CREATE TRIGGER zz_see BEFORE UPDATE ON outbox.job
    FOR EACH ROW WHEN (OLD.status <> NEW.status) EXECUTE FUNCTION chaos.see();
CREATE TRIGGER zz_record_insert AFTER INSERT ON outbox.job
    FOR EACH ROW EXECUTE FUNCTION chaos.record();
CREATE TRIGGER zz_record_update AFTER UPDATE ON outbox.job
    FOR EACH ROW WHEN (OLD.status <> NEW.status OR OLD.holds_lane <> NEW.holds_lane) EXECUTE FUNCTION chaos.record();
CREATE TRIGGER zz_record_delete AFTER DELETE ON outbox.job
    FOR EACH ROW EXECUTE FUNCTION chaos.record();

-- A job that was overtaken moves before its transaction commits, so no other session has seen its old position.
CREATE FUNCTION chaos.renumber() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    UPDATE chaos.history h SET position = NEW.relay_sequence WHERE h.job_id = NEW.id;
    RETURN NULL;
END
$$;

CREATE TRIGGER zz_record_move AFTER UPDATE OF relay_sequence ON outbox.job
    FOR EACH ROW EXECUTE FUNCTION chaos.renumber();

-- Receivers know a job by its position.
CREATE FUNCTION chaos.position(job_id bigint) RETURNS bigint LANGUAGE sql STABLE
    RETURN coalesce((SELECT outbox.position_of(j) FROM outbox.job j WHERE j.id = job_id), job_id);
