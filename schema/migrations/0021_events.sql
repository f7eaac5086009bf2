-- The relay writes events about itself into the outbox.
--
-- why:          operators learn from a webhook that a job is dead or a destination is paused
-- locks:        SHARE ROW EXCLUSIVE on four tables, outbox.job among them, for as long as the catalog takes
-- old replicas: may run
-- transaction:  one

-- As before, but `*` does not include the relay's own topics.
CREATE OR REPLACE FUNCTION outbox.subscribers(topic text) RETURNS text[]
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '250ms'
AS $$
BEGIN
    RETURN ARRAY(
        SELECT d.name
          FROM outbox.destination d
         WHERE d.retired_at IS NULL
           AND d.topics && (ARRAY[CASE WHEN NOT starts_with(subscribers.topic, 'relay.') THEN '*' END, subscribers.topic]
               || ARRAY(SELECT left(subscribers.topic, dot) || '*'
                          FROM generate_series(1, least(length(subscribers.topic), 255)) AS dot
                         WHERE substr(subscribers.topic, dot, 1) = '.'))
         ORDER BY d.name);
END
$$;

-- A CHECK cannot tell who inserts. Rows that exist keep their topic and are delivered.
CREATE FUNCTION outbox.reserve_topics() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT pg_has_role(current_user, (SELECT c.relowner FROM pg_class c WHERE c.oid = TG_RELID), 'USAGE') THEN
        RAISE EXCEPTION 'new row for relation "job" violates check constraint "job_topic_does_not_begin_with_relay"'
            USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job',
                  CONSTRAINT = 'job_topic_does_not_begin_with_relay',
                  DETAIL = format('The topic "%s" is reserved for events of the relay.', NEW.topic);
    END IF;
    RETURN NEW;
END
$$;

CREATE TRIGGER job_reserve_topics BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (starts_with(NEW.topic, 'relay.'))
    EXECUTE FUNCTION outbox.reserve_topics();

-- Writes an event about a destination, in the caller's transaction, for all subscribers except that destination.
-- Runs as its owner: a relay may write these events, and no other jobs.
--
-- If the event cannot be written, the transaction goes on without it, and the client gets a warning with the SQLSTATE
-- 01R00. It fails instead where `outbox.events` is `required`, as in the first try of a settle.
CREATE FUNCTION outbox.write_event(event text, destination text, data json) RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
    SET client_min_messages = 'warning'
AS $$
DECLARE
    event_topic text := 'relay.' || event;
    event_key   text := gen_random_uuid();
BEGIN
    INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload)
    SELECT s.name, event_topic, write_event.destination, event_key,
           json_build_object('type', event_topic, 'version', 1, 'timestamp', now(),
                             'destination', write_event.destination, 'data', data)
      FROM unnest(outbox.subscribers(event_topic)) AS s (name)
     WHERE s.name IS DISTINCT FROM write_event.destination;
EXCEPTION WHEN OTHERS THEN
    IF current_setting('outbox.events', true) = 'required' THEN
        RAISE EXCEPTION 'outbox: the event % cannot be written: %', event_topic, SQLERRM
            USING ERRCODE = 'serialization_failure';
    END IF;
    RAISE WARNING 'outbox: the event % about % is lost: %', event_topic, write_event.destination, SQLERRM
        USING ERRCODE = '01R00';
END
$$;

CREATE FUNCTION outbox.tell_pause() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
AS $$
BEGIN
    IF NEW.paused_at IS NULL THEN
        PERFORM outbox.write_event('destination.resumed', NEW.name, '{}');
    ELSE
        PERFORM outbox.write_event('destination.paused', NEW.name,
                                   json_build_object('why', NEW.paused_why, 'until', NEW.paused_until));
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER destination_tell_first_pause AFTER INSERT ON outbox.destination
    FOR EACH ROW
    WHEN (NEW.paused_at IS NOT NULL)
    EXECUTE FUNCTION outbox.tell_pause();

CREATE TRIGGER destination_tell_pause AFTER UPDATE ON outbox.destination
    FOR EACH ROW
    WHEN ((OLD.paused_at IS NULL) <> (NEW.paused_at IS NULL))
    EXECUTE FUNCTION outbox.tell_pause();

-- One event for all equal operations of a statement, which may be about many jobs. Operations on events make none.
CREATE FUNCTION outbox.tell_operations() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('operation', o.destination, json_build_object(
                'actor', o.actor, 'verb', o.verb, 'why', o.why, 'count', o.jobs, 'job_ids', o.job_ids[1:100]))
       FROM (SELECT i.destination, i.actor, i.verb, i.detail ->> 'why' AS why, count(i.job_id) AS jobs,
                    coalesce(array_agg(i.job_id ORDER BY i.job_id) FILTER (WHERE i.job_id IS NOT NULL), '{}') AS job_ids
               FROM inserted i
              WHERE (SELECT starts_with(j.topic, 'relay.') FROM outbox.job j WHERE j.id = i.job_id) IS NOT TRUE
              GROUP BY i.destination, i.actor, i.verb, i.detail ->> 'why') o;
    RETURN NULL;
END
$$;

CREATE TRIGGER operation_tell AFTER INSERT ON outbox.operation
    REFERENCING NEW TABLE AS inserted
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.tell_operations();

CREATE FUNCTION outbox.tell_replay() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('replay.finished', NEW.destination, json_build_object(
                'replay', NEW.id, 'jobs', NEW.jobs, 'delivered', NEW.delivered, 'dead', NEW.dead,
                'stopped', NEW.stopped_at IS NOT NULL));
    RETURN NULL;
END
$$;

CREATE TRIGGER replay_tell AFTER UPDATE ON outbox.replay
    FOR EACH ROW
    WHEN (OLD.ended_at IS NULL AND NEW.ended_at IS NOT NULL)
    EXECUTE FUNCTION outbox.tell_replay();

REVOKE EXECUTE ON FUNCTION outbox.reserve_topics(), outbox.write_event(text, text, json), outbox.tell_pause(),
    outbox.tell_operations(), outbox.tell_replay() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.write_event TO outbox_relay;

COMMENT ON FUNCTION outbox.write_event IS 'Writes an event of the relay about a destination, for those who subscribe to it.';
