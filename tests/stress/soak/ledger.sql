-- The application's tables. The ledger lists every committed job: a trigger writes it in the job's own transaction,
-- and retention never deletes from it.
CREATE SCHEMA shop;

CREATE TABLE shop.entity (key text PRIMARY KEY, version integer NOT NULL DEFAULT 1);

CREATE TABLE shop.ledger (
    job_id      bigint PRIMARY KEY,
    receiver    text,
    topic       text,
    entity_key  text,
    key         text,
    digest      text,
    traceparent text,
    inserted_s  float8
);

CREATE FUNCTION shop.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    INSERT INTO shop.ledger
    VALUES (NEW.id, CASE WHEN NEW.destination LIKE 'ep.%' THEN NEW.tenant ELSE NEW.destination END, NEW.topic,
            NEW.entity_key, NEW.idempotency_key, md5(NEW.payload::text), coalesce(NEW.traceparent, ''),
            extract(epoch FROM clock_timestamp()));
    RETURN NULL;
END
$$;

CREATE TRIGGER zz_note AFTER INSERT ON outbox.job
    FOR EACH ROW EXECUTE FUNCTION shop.note();

-- A job that was overtaken gets a new position when its transaction commits. Receivers know it by that number.
CREATE FUNCTION shop.renumber() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    UPDATE shop.ledger l SET job_id = outbox.position_of(NEW) WHERE l.job_id = outbox.position_of(OLD);
    RETURN NULL;
END
$$;

CREATE TRIGGER zz_note_move AFTER UPDATE OF relay_sequence ON outbox.job
    FOR EACH ROW EXECUTE FUNCTION shop.renumber();

CREATE ROLE shop LOGIN IN ROLE outbox_producer;
CREATE ROLE relay LOGIN IN ROLE outbox_relay;
GRANT USAGE ON SCHEMA shop TO shop;
GRANT SELECT, INSERT, UPDATE ON shop.entity TO shop;
